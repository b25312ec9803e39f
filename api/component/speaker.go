package component

import (
	corelisters "k8s.io/client-go/listers/core/v1"

	"skein.dev/skein/api/member"
)

// Speaker chooses the one peer that reports what every peer finds out by itself, so
// that users get one Event and not one from each peer.
type Speaker struct {
	Self  member.Name
	View  member.View // nil: there are no other peers
	Nodes corelisters.NodeLister
}

// Speaks reports whether it is this peer: the first full peer by name that is alive and has
// a Node. While peers disagree about that, two may report, or none.
func (s Speaker) Speaks() bool {
	if s.View == nil {
		return true
	}
	for _, p := range s.View.Peers() {
		if p.State == member.Dead || p.State == member.Left || p.Worker {
			continue
		}
		if _, err := s.Nodes.Get(string(p.Name)); err == nil {
			return p.Name == s.Self
		}
	}
	return true
}
