package copies

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"

	"skein.dev/skein/internal/volume/gate"
)

// Target says where a copy is: in GateDir on this machine, or else at Address.
type Target struct {
	Stamp   Stamp  `json:"stamp"`
	GateDir string `json:"gateDir,omitempty"`
	Address string `json:"address,omitempty"`
	// ServerName must be in the certificate at Address.
	ServerName string `json:"serverName,omitempty"`
}

// Conn is an admitted connection, in NBD's transmission phase with simple replies.
type Conn struct {
	io.ReadWriter
	// Size is the copy's, in bytes.
	Size int64

	sockets []net.Conn
}

// Close never waits for the other end, as that of TLS would.
func (c *Conn) Close() error {
	var err error
	for _, socket := range c.sockets {
		err = errors.Join(err, socket.Close())
	}
	return err
}

// Dial makes the caller the copy's only writer: it cuts the one before, also one of the same epoch.
// ctx bounds the admission only. Refusals may wrap ErrOldEpoch, ErrOtherCopy, ErrDamaged or ErrNoEngine.
func Dial(ctx context.Context, t Target, epoch uint64, c Credentials) (*Conn, error) {
	return connectToCopy(ctx, t, hello{Record: Record{t.Stamp, epoch}}, c)
}

// Fence is a Dial that hangs up. When it returns nil or ErrNoRoom, the copy's file is whole and
// durable, no earlier writer can change it, and an engine has opened it. It reads none of the blocks.
func Fence(ctx context.Context, t Target, epoch uint64, c Credentials) error {
	conn, err := connectToCopy(ctx, t, hello{Record{t.Stamp, epoch}, true}, c)
	if err != nil {
		return err
	}
	return conn.Close()
}

func connectToCopy(ctx context.Context, t Target, h hello, c Credentials) (*Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, admitTimeout)
	defer cancel()
	conn, err := openTransport(ctx, t, c)
	if err == nil {
		socket := conn.sockets[0]
		keep := context.AfterFunc(ctx, func() { _ = socket.Close() })
		err = conn.askAdmission(h)
		if !keep() {
			err = ctx.Err()
		}
		if err == nil {
			return conn, nil
		}
		_ = conn.Close() // err says more
	}
	return nil, fmt.Errorf("connect to the copy at %s: %w", cmp.Or(t.GateDir, t.Address), err)
}

func openTransport(ctx context.Context, t Target, c Credentials) (*Conn, error) {
	if t.GateDir != "" {
		socket, err := gate.Dial(ctx, t.GateDir, writerSocket)
		if err != nil {
			return nil, err
		}
		return &Conn{ReadWriter: socket, sockets: []net.Conn{socket}}, nil
	}
	config, err := c.loadTLS()
	if err != nil {
		return nil, err
	}
	config.ServerName = t.ServerName
	socket, err := new(net.Dialer).DialContext(ctx, "tcp", t.Address)
	if err != nil {
		return nil, err
	}
	return &Conn{ReadWriter: tls.Client(socket, config), sockets: []net.Conn{socket}}, nil
}

func (c *Conn) askAdmission(h hello) error {
	if err := writeMessage(c, h); err != nil {
		return err
	}
	var w welcome
	if err := readMessage(c, &w); err != nil {
		return err
	}
	if w.Error != "" {
		return refusalError{w.Error, w.Code}
	}
	c.Size = w.Size
	if local, ok := c.ReadWriter.(*net.UnixConn); ok && !h.FenceOnly {
		engine, err := receiveSocket(local)
		if err != nil {
			return fmt.Errorf("receive the engine's socket: %w", err)
		}
		c.ReadWriter, c.sockets = engine, append(c.sockets, engine)
	}
	return nil
}

func receiveSocket(from *net.UnixConn) (net.Conn, error) {
	control := make([]byte, syscall.CmsgSpace(4))
	_, n, _, _, err := from.ReadMsgUnix(make([]byte, 1), control)
	if err != nil {
		return nil, err
	}
	messages, err := syscall.ParseSocketControlMessage(control[:n])
	if err != nil || len(messages) != 1 {
		return nil, errors.New("none was sent")
	}
	fds, err := syscall.ParseUnixRights(&messages[0])
	if err != nil || len(fds) != 1 {
		return nil, errors.New("none was sent")
	}
	f := os.NewFile(uintptr(fds[0]), "engine")
	defer f.Close()
	return net.FileConn(f)
}

func sendSocket(to, socket *net.UnixConn) error {
	raw, err := socket.SyscallConn()
	if err != nil {
		return err
	}
	var sendErr error
	err = raw.Control(func(fd uintptr) {
		_, _, sendErr = to.WriteMsgUnix([]byte{0}, syscall.UnixRights(int(fd)), nil)
	})
	return errors.Join(err, sendErr)
}
