package userspace

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"

	"skein.dev/skein/api/sleep"
)

// acceptAgain is the pause after an error, such as too many open files.
const acceptAgain = 100 * time.Millisecond

// acceptConnections forwards connections until l is closed.
func (s *socket) acceptConnections(ctx context.Context, l *net.TCPListener) {
	for {
		c, err := l.AcceptTCP()
		if err != nil {
			if errors.Is(err, net.ErrClosed) || sleep.For(ctx, acceptAgain) != nil {
				return
			}
			continue
		}
		ctx, cancel := context.WithCancel(ctx)
		from, _ := netip.ParseAddrPort(c.RemoteAddr().String()) // one of TCP is such
		leave := s.cfg.AdmitConnection(&cancelOnClose{c, cancel}, s.isInside(from.Addr()))
		s.running.Go(func() {
			defer leave()
			defer cancel()
			s.forwardConnection(ctx, c, from.Addr())
		})
	}
}

// cancelOnClose is a connection whose Close ends all that is done for it.
type cancelOnClose struct {
	net.Conn
	cancel context.CancelFunc
}

func (c *cancelOnClose) Close() error {
	c.cancel()
	return nil
}

// forwardConnection copies between a client and its backend until both have said all. If
// either fails or ctx ends both are reset, so that none takes a part for the whole.
func (s *socket) forwardConnection(ctx context.Context, client *net.TCPConn, source netip.Addr) {
	c, _ := s.dialBackend(ctx, source) // the client is told by the reset
	backend, ok := c.(*net.TCPConn)
	if !ok {
		reset(client)
		return
	}
	defer client.Close()
	defer backend.Close()
	abort := func() { reset(client); reset(backend) }
	defer context.AfterFunc(ctx, abort)()
	relay := func(to, from *net.TCPConn) {
		// Behind plain interfaces, or each direction would hold a pipe for splice: two more files.
		_, err := io.CopyBuffer(struct{ io.Writer }{to}, struct{ io.Reader }{from}, make([]byte, 16<<10))
		if err != nil {
			abort()
		}
		_ = to.CloseWrite() // if it is gone, the other direction finds out
	}
	var replies sync.WaitGroup
	replies.Go(func() { relay(client, backend) })
	relay(backend, client)
	replies.Wait()
}

func reset(c *net.TCPConn) {
	_, _ = c.SetLinger(0), c.Close() // it may be closed already
}
