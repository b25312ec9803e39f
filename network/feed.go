package network

import (
	"net/netip"
	"slices"
	"sync"

	"skein.dev/skein/api/member"
	"skein.dev/skein/internal/lib/change"
)

// Peer is a peer as the pod network needs it.
type Peer struct {
	Name member.Name
	// Worker says that it is no full peer.
	Worker bool
	// Lost says that it is dead or has left. Only machines behind NAT need to be told.
	Lost bool
	// Addresses of the machine, the preferred one first.
	Addresses []netip.Addr
	// PodCIDRs are the ranges of the peer's pods.
	PodCIDRs []netip.Prefix
	// MTU is that of the machine's link, as its Config.ReportMTU was told; 0: not known.
	MTU int
	// WireGuardKey is the machine's public key in base64; "": it has none yet.
	WireGuardKey string
}

// Source lists the peers, this one included. Both methods are safe for
// concurrent use and do not block.
type Source interface {
	// Peers returns all peers; the slice is read-only.
	Peers() []Peer
	// Changed returns a channel that is closed at the next change after the
	// call. Call it before Peers, or a change in between is missed.
	Changed() <-chan struct{}
}

// Feed is a Source whose peers are set by Set. Its zero value has none.
type Feed struct {
	mu      sync.Mutex // guards the fields below
	peers   []Peer
	changed change.Signal
}

// Set replaces the peers. Feed keeps the slices: the caller must not change
// them. Setting equal peers is no change.
func (f *Feed) Set(peers []Peer) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if slices.EqualFunc(f.peers, peers, samePeer) {
		return
	}
	f.peers = peers
	f.changed.Notify()
}

func samePeer(a, b Peer) bool {
	return a.Name == b.Name && a.Worker == b.Worker && a.Lost == b.Lost && a.MTU == b.MTU && a.WireGuardKey == b.WireGuardKey &&
		slices.Equal(a.Addresses, b.Addresses) && slices.Equal(a.PodCIDRs, b.PodCIDRs)
}

// Peers implements [Source].
func (f *Feed) Peers() []Peer {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.peers
}

// Changed implements [Source].
func (f *Feed) Changed() <-chan struct{} {
	return f.changed.Next()
}
