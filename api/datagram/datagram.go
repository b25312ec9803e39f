// Package datagram relays UDP between clients and backends, with a socket for each client.
//
// Its invariant: a client keeps its backend while its flow lasts. What cannot be relayed is lost,
// as datagrams may be.
package datagram

import (
	"errors"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const maxDatagram = 1 << 16

// Relay serves the clients of one socket. Its fields are set before Run, and all but RepliesOnly are required.
type Relay struct {
	Front *net.UDPConn
	// Dial connects a client's backend by UDP, and must not wait. Whoever closes the connection ends the
	// flow. release is called after that end.
	Dial func(client netip.AddrPort) (backend net.Conn, release func(), err error)
	// Admit bounds the flows: to make room it may close any that has not left. Their RemoteAddr is the client's.
	Admit func(flow net.Conn, client netip.Addr) (leave func())
	// Timeout ends a flow without datagrams. With RepliesOnly those of the client do not count.
	Timeout     time.Duration
	RepliesOnly bool

	buffers sync.Pool // of *[maxDatagram]byte, for replies
	running sync.WaitGroup

	mu       sync.Mutex // guards the field below
	byClient map[netip.AddrPort]*flow
}

// flow is the socket to the backend of one client.
type flow struct {
	*net.UDPConn

	client netip.AddrPort
}

// RemoteAddr returns the client's address, by which flows are bounded.
func (f *flow) RemoteAddr() net.Addr { return net.UDPAddrFromAddrPort(f.client) }

// Run forwards the clients' datagrams until Front is closed, and then ends the flows.
func (r *Relay) Run() {
	defer r.running.Wait()
	defer r.EndUnless(func(netip.AddrPort) bool { return false })
	for buf := make([]byte, maxDatagram); ; {
		n, client, err := r.Front.ReadFromUDPAddrPort(buf)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			continue
		}
		f := r.findFlow(client)
		if f == nil {
			continue
		}
		if !r.RepliesOnly {
			r.extendFlow(f)
		}
		if _, err := f.Write(buf[:n]); errors.Is(err, syscall.ECONNREFUSED) { // which receiveReplies then does not see
			_ = f.Close() // nothing waits to be written
		}
	}
}

func (r *Relay) extendFlow(f *flow) {
	_ = f.SetReadDeadline(time.Now().Add(r.Timeout)) // if it is closed, Read fails
}

// findFlow returns the flow of a client, which it begins if there is none; nil if it cannot.
func (r *Relay) findFlow(client netip.AddrPort) *flow {
	r.mu.Lock()
	defer r.mu.Unlock()
	if f := r.byClient[client]; f != nil {
		return f
	}
	backend, release, err := r.Dial(client)
	if err != nil {
		return nil
	}
	if r.byClient == nil {
		r.byClient = map[netip.AddrPort]*flow{}
	}
	f := &flow{backend.(*net.UDPConn), client} // as Dial promises
	r.byClient[client] = f
	leave := r.Admit(f, client.Addr())
	r.running.Go(func() {
		defer release()
		defer leave()
		r.receiveReplies(f)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.endLocked(f)
	})
	return f
}

// receiveReplies forwards the backend's datagrams until the flow is closed, refused or idle. It
// has a buffer only while there is one: most flows wait most of the time.
func (r *Relay) receiveReplies(f *flow) {
	raw, failed := f.SyscallConn()
	forward := func(fd uintptr) (done bool) {
		buf, ok := r.buffers.Get().(*[maxDatagram]byte)
		if !ok {
			buf = new([maxDatagram]byte)
		}
		defer r.buffers.Put(buf)
		var n int
		if n, failed = unix.Read(int(fd), buf[:]); failed == nil {
			_, _ = r.Front.WriteToUDPAddrPort(buf[:n], f.client)
		}
		return !errors.Is(failed, unix.EAGAIN)
	}
	for failed == nil {
		if r.extendFlow(f); raw.Read(forward) != nil {
			return
		}
	}
}

// EndUnless ends the flows whose backend does not stay.
func (r *Relay) EndUnless(stays func(backend netip.AddrPort) bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, f := range r.byClient {
		at := f.UDPConn.RemoteAddr().(*net.UDPAddr).AddrPort() // it has no other kind
		if !stays(netip.AddrPortFrom(at.Addr().Unmap(), at.Port())) {
			r.endLocked(f)
		}
	}
}

func (r *Relay) endLocked(f *flow) {
	if r.byClient[f.client] == f {
		delete(r.byClient, f.client)
	}
	_ = f.Close() // it may be closed already
}
