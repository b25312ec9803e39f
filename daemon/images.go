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

// servedProtocols returns the peer protocols of the one port.
func (p *peer) servedProtocols() []link.Protocol {
	all := []link.Protocol{link.Raft, link.Peer, link.Gossip, link.Program, link.Lease, link.Keys, link.Witness, link.Relay}
	if !p.APIOnly() {
		all = append(all, link.Images)
	}
	return all
}

// makeExchange makes what gives the engine's images to other peers and gets theirs.
func (p *peer) makeExchange() error {
	l, err := p.newLinks()
	if err != nil {
		return err
	}
	p.exchange, err = engine.NewExchange(engine.ExchangeConfig{
		Engine: p.engine, Listener: p.port.Listener(link.Images), Log: p.log.With("component", "images"),
		Peers: func() []string { return listImagePeers(p.membership, p.record.Name) },
		Dial:  p.dialByName(l, link.Images),
	})
	return err
}

// dialByName returns what connects to a protocol of the peer of a name.
func (p *peer) dialByName(l *peerDialer, proto link.Protocol) func(context.Context, string) (net.Conn, error) {
	return func(ctx context.Context, peer string) (net.Conn, error) {
		address, id, err := locatePeer(p.membership, peer)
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
