package daemon

import (
	"context"
	"fmt"
	"net"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/engine"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/kubelet/images"
	"skein.dev/skein/link"
)

// newPeerExchange makes what gives the engine's images to other peers and gets theirs.
func newPeerExchange(cp *controlPlane, e *engine.Engine) (*engine.Exchange, error) {
	l, err := newPeerDialer(cp.base, cp.peerIdentity)
	if err != nil {
		return nil, err
	}
	return engine.NewExchange(engine.ExchangeConfig{
		Engine: e, Listener: cp.port.Listener(link.Images), Log: cp.log.With("component", "images"),
		Peers: func() []string { return listImagePeers(cp.membership, cp.record.Name) },
		Dial:  l.dialByName(cp.membership, link.Images),
	})
}

// dialByName returns what connects to a protocol of the peer of a name.
func (l *peerDialer) dialByName(m *roster.Roster, proto link.Protocol) func(context.Context, string) (net.Conn, error) {
	return func(ctx context.Context, peer string) (net.Conn, error) {
		address, id, err := locatePeer(m, peer)
		if err != nil {
			return nil, err
		}
		conn, err := l.dialer.Dial(ctx, address, proto, id)
		if err != nil {
			return nil, err
		}
		return conn, nil
	}
}

// listImagePeers returns the names of the peers but self that run containers and answer.
func listImagePeers(m *roster.Roster, self member.Name) []string {
	seen := m.SeenByGossip()
	var names []string
	for _, p := range m.ListPeers() {
		if !p.Spec.APIOnly && p.Spec.Class != v1alpha1.Worker && p.Name != string(self) && seen[member.ServerID(p.Spec.ServerID)].State == member.Alive {
			names = append(names, p.Name)
		}
	}
	return names
}

// locatePeer returns where to dial the peer of that name, and its server id.
func locatePeer(m *roster.Roster, name string) (address string, id member.ServerID, err error) {
	p := m.FindPeer(name)
	if p == nil {
		return "", "", fmt.Errorf("find peer %s: %w", name, roster.ErrUnknownPeer)
	}
	id = member.ServerID(p.Spec.ServerID)
	return roster.DialAddress(p, m.SeenByGossip()[id]), id, nil
}

// imagePeers gives the kubelet the exchange.
type imagePeers struct{ exchange *engine.Exchange }

// Find implements images.Peers.
func (p imagePeers) Find(ctx context.Context, name string) images.Copies {
	if c := p.exchange.Find(ctx, name); c != nil {
		return c
	}
	return nil // not a nil *engine.Copies
}
