package userspace

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// flowTimeout is for how long a client keeps its backend without a datagram in either direction.
	// It is that of the kernel's connection tracking.
	flowTimeout = 2 * time.Minute
	maxDatagram = 1 << 16
)

// flows are the clients of one UDP socket.
type flows struct {
	*socket
	front   *net.UDPConn
	buffers sync.Pool // of *[maxDatagram]byte, for replies

	mu       sync.Mutex // guards the field below
	byClient map[netip.AddrPort]*flow
}

// flow is the socket to the backend of one client.
type flow struct {
	net.Conn
	client, backend netip.AddrPort
}

// RemoteAddr returns the client's address, by which flows are bounded.
func (f *flow) RemoteAddr() net.Addr { return net.UDPAddrFromAddrPort(f.client) }

// receiveRequests forwards the clients' datagrams until the socket is closed, and then ends the
// flows. What cannot be forwarded is lost, as datagrams may be.
func (all *flows) receiveRequests(ctx context.Context) {
	defer all.endUnless(func(netip.AddrPort) bool { return false })
	for buf := make([]byte, maxDatagram); ; {
		n, client, err := all.front.ReadFromUDPAddrPort(buf)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			continue
		}
		if f := all.findFlow(ctx, client); f != nil {
			_ = f.SetReadDeadline(time.Now().Add(flowTimeout))
			_, _ = f.Write(buf[:n])
		}
	}
}

// findFlow returns the flow of a client, which it begins if there is none; nil if it cannot.
func (all *flows) findFlow(ctx context.Context, client netip.AddrPort) *flow {
	all.mu.Lock()
	defer all.mu.Unlock()
	if f := all.byClient[client]; f != nil {
		return f
	}
	c, backend, err := all.dialBackend(ctx, client.Addr()) // by UDP that waits for nobody
	if err != nil {
		return nil
	}
	f := &flow{c, client, backend}
	all.byClient[client] = f
	leave := all.cfg.AdmitFlow(f, all.isInside(client.Addr()))
	all.running.Go(func() {
		defer leave()
		all.receiveReplies(f)
		all.mu.Lock()
		defer all.mu.Unlock()
		all.endLocked(f)
	})
	return f
}

// receiveReplies forwards the backend's datagrams until the flow is closed, refused or idle. It
// has a buffer only while there is one: most flows wait most of the time.
func (all *flows) receiveReplies(f *flow) {
	c, ok := f.Conn.(syscall.Conn)
	if !ok {
		return
	}
	raw, err := c.SyscallConn()
	if err != nil {
		return
	}
	var failed error
	forward := func(fd uintptr) (done bool) {
		buf, ok := all.buffers.Get().(*[maxDatagram]byte)
		if !ok {
			buf = new([maxDatagram]byte)
		}
		defer all.buffers.Put(buf)
		var n int
		if n, failed = unix.Read(int(fd), buf[:]); failed == nil {
			_, _ = all.front.WriteToUDPAddrPort(buf[:n], f.client)
		}
		return !errors.Is(failed, unix.EAGAIN)
	}
	for raw.Read(forward) == nil && failed == nil {
		_ = f.SetReadDeadline(time.Now().Add(flowTimeout)) // if it is closed, Read fails
	}
}

// endUnless ends the flows whose backend does not stay.
func (all *flows) endUnless(stays func(backend netip.AddrPort) bool) {
	all.mu.Lock()
	defer all.mu.Unlock()
	for _, f := range all.byClient {
		if !stays(f.backend) {
			all.endLocked(f)
		}
	}
}

func (all *flows) endLocked(f *flow) {
	if all.byClient[f.client] == f {
		delete(all.byClient, f.client)
	}
	_ = f.Close() // it may be closed already
}
