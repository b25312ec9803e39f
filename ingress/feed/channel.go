package feed

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// maxMessage bounds the bytes that a data plane may send at once, but for [Metrics]: whoever has taken it
// over is not to fill the daemon's memory.
const maxMessage = 16 << 10

// Channel is one end of a pair of Unix sockets, on which one side calls and the other answers. A
// message is its length and its number of files, JSON, and then a byte with each file.
type Channel struct {
	conn    *net.UnixConn
	trusted bool // the other end is the daemon's

	mu     sync.Mutex // guards the field below, and is held during a call
	failed error
}

// NewChannel returns the daemon's end of a new channel, and the file of the data plane's.
func NewChannel() (*Channel, *os.File, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, fmt.Errorf("create channel: %w", err)
	}
	other := os.NewFile(uintptr(pair[1]), "channel")
	c, err := OpenChannel(os.NewFile(uintptr(pair[0]), "channel"))
	if err != nil {
		return nil, nil, errors.Join(err, other.Close())
	}
	c.trusted = false
	return c, other, nil
}

// OpenChannel returns the data plane's end of a channel, and closes its file.
func OpenChannel(f *os.File) (*Channel, error) {
	defer f.Close()
	conn, err := net.FileConn(f)
	local, ok := conn.(*net.UnixConn)
	if !ok {
		return nil, fmt.Errorf("open channel: %w", cmp.Or(err, errors.New("it is not a Unix socket")))
	}
	return &Channel{conn: local, trusted: true}, nil
}

// Close ends all that waits at both ends.
func (c *Channel) Close() { _ = c.conn.Close() } // nothing waits to be written

// Call sends a request with copies of files, and reads the answer, within some time unless that is 0. It is
// safe for concurrent use. After one error all calls have it.
func (c *Channel) Call(within time.Duration, request, answer any, files ...int) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.failed == nil && within > 0 {
		c.failed = c.conn.SetDeadline(time.Now().Add(within))
	}
	if c.failed == nil {
		c.failed = c.Send(request, files...)
	}
	if c.failed == nil {
		_, c.failed = c.Receive(answer)
	}
	return c.failed
}

// Send writes a message with copies of files.
func (c *Channel) Send(message any, files ...int) error {
	text, err := json.Marshal(message)
	if err != nil {
		return fmt.Errorf("encode message: %w", err)
	}
	head := binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(nil, uint32(len(text))), uint32(len(files)))
	_, err = (&net.Buffers{head, text}).WriteTo(c.conn)
	for i := 0; i < len(files) && err == nil; i++ {
		_, _, err = c.conn.WriteMsgUnix([]byte{0}, unix.UnixRights(files[i]), nil)
	}
	if err != nil {
		return fmt.Errorf("send message: %w", err)
	}
	return nil
}

// Receive reads a message. Its files, which only a daemon may send, are the caller's. The error is
// [io.EOF] if the other end has been closed between two messages.
func (c *Channel) Receive(message any) (files []*os.File, err error) {
	var head [8]byte
	if _, err := io.ReadFull(c.conn, head[:]); err != nil {
		return nil, fmt.Errorf("receive message: %w", err)
	}
	size, count := binary.BigEndian.Uint32(head[:]), binary.BigEndian.Uint32(head[4:])
	most := uint32(maxMessage)
	if _, ok := message.(*Metrics); ok {
		most += MaxMetrics / 3 * 4 // in base64
	}
	if !c.trusted && (size > most || count > 0) {
		return nil, fmt.Errorf("receive message: it has %d bytes and %d files", size, count)
	}
	text := make([]byte, size)
	if _, err := io.ReadFull(c.conn, text); err != nil {
		return nil, fmt.Errorf("receive message: %w", err)
	}
	if err := json.Unmarshal(text, message); err != nil {
		return nil, fmt.Errorf("decode message: %w", err)
	}
	for range count {
		f, err := c.receiveFile()
		if err != nil {
			return nil, fmt.Errorf("receive file: %w", err)
		}
		files = append(files, f)
	}
	return files, nil
}

func (c *Channel) receiveFile() (*os.File, error) {
	control := make([]byte, unix.CmsgSpace(4))
	_, n, _, _, err := c.conn.ReadMsgUnix(make([]byte, 1), control)
	if err != nil {
		return nil, err
	}
	if all, err := unix.ParseSocketControlMessage(control[:n]); err == nil && len(all) == 1 {
		if fds, err := unix.ParseUnixRights(&all[0]); err == nil && len(fds) == 1 {
			return os.NewFile(uintptr(fds[0]), "received"), nil
		}
	}
	return nil, unix.EMFILE // for which the kernel drops it
}
