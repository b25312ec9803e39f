package link

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
)

// queuedConn is a connection from an address that only notes its end.
type queuedConn struct {
	net.Conn
	from     string
	isClosed bool
}

func (c *queuedConn) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(c.from))
}

func (c *queuedConn) Close() error {
	c.isClosed = true
	return nil
}

func TestOneClientsBurstOfConnectionsDelaysNoOther(t *testing.T) {
	q := newQueue(&net.TCPAddr{}, 6)
	for i, from := range []string{"10.0.0.1:1", "10.0.0.1:2", "10.0.0.1:3", "10.0.0.1:4", "10.0.0.2:1", "[fd00::3]:1", "10.0.0.4:1"} {
		if got, want := q.pushConn(&queuedConn{from: from}), i < 6; got != want {
			t.Fatalf("%s is queued: got %t, want %t", from, got, want)
		}
	}
	var got []string
	for range 6 {
		c, err := q.Accept()
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, c.RemoteAddr().String())
	}
	if want := []string{"10.0.0.1:1", "10.0.0.2:1", "[fd00::3]:1", "10.0.0.1:2", "10.0.0.1:3", "10.0.0.1:4"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAClosedQueueEndsWhatWaitsInItAndForIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		full, empty := newQueue(&net.TCPAddr{}, 1), newQueue(&net.TCPAddr{}, 1)
		waiting := &queuedConn{from: "10.0.0.1:1"}
		full.pushConn(waiting)
		ended := make(chan error)
		go func() {
			_, err := empty.Accept()
			ended <- err
		}()
		synctest.Wait()
		_, _ = full.Close(), empty.Close()
		if err := <-ended; !errors.Is(err, net.ErrClosed) {
			t.Errorf("accept: got %v, want %v", err, net.ErrClosed)
		}
		if !waiting.isClosed || full.pushConn(&queuedConn{from: "10.0.0.1:2"}) {
			t.Error("a closed queue has kept a connection open, or has taken another")
		}
	})
}
