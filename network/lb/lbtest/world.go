package lbtest

import (
	"errors"
	"net/netip"
	"testing"

	"skein.dev/skein/network/lb"
)

// From is the place that a connection comes from.
type From int

// Places that are no server's; those of the servers are 0 to Servers-1.
const (
	Client From = -1 // a machine outside of the cluster
	Host   From = -2 // the machine itself
)

// Servers is the number of servers in a World.
const Servers = 3

// Reply is the response of a server to a connection.
type Reply struct {
	Server netip.AddrPort // the server's own address and port
	Source netip.Addr     // the client's address as the server sees it
}

// The errors of connections without a response.
var (
	ErrRefused = errors.New("connection refused")
	ErrSilent  = errors.New("no answer")
)

// World is a kernel with pods around it.
type World interface {
	Clients
	// Open returns a new adapter on the kernel, as after a restart.
	Open(t *testing.T) Backend
	// Server returns the address on which server i listens, with TCP and UDP.
	Server(i int) netip.AddrPort
	// Address returns the address of a place.
	Address(from From) netip.Addr
	// Flush removes everything from the kernel, without any adapter.
	Flush(t *testing.T)
}

// Clients send requests from the places of a World.
type Clients interface {
	// Dial opens a connection and returns the server's response.
	Dial(t *testing.T, from From, to lb.Front) (Reply, error)
	// Probe is Dial for where no answer is expected: it waits only a moment.
	Probe(t *testing.T, from From, to lb.Front) (Reply, error)
	// Flow returns a function that sends a request from the same UDP port each
	// time.
	Flow(t *testing.T, from From, to lb.Front) func() (Reply, error)
}
