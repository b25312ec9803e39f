package roster

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/link/presence"
)

// ListPeers returns the records that have an address, sorted by name. They must not be changed.
func (m *Roster) ListPeers() []*v1alpha1.Peer {
	var out []*v1alpha1.Peer
	for _, o := range m.records.GetStore().List() {
		if p, ok := o.(*v1alpha1.Peer); ok && len(p.Spec.Addresses) > 0 {
			out = append(out, p)
		}
	}
	slices.SortFunc(out, func(a, b *v1alpha1.Peer) int { return strings.Compare(a.Name, b.Name) })
	return out
}

// SeenByGossip returns the peers that gossip knows, by server id.
func (m *Roster) SeenByGossip() map[member.ServerID]member.Peer {
	out := map[member.ServerID]member.Peer{}
	for _, p := range m.config.Gossip.Peers() {
		out[p.ServerID] = p
	}
	return out
}

// APIEndpoints returns the API addresses of the peers whose daemon answers, for the
// Service default/kubernetes; this peer is always among them.
func (m *Roster) APIEndpoints() []netip.AddrPort {
	seen := m.SeenByGossip()
	at := map[netip.AddrPort]bool{}
	for _, p := range m.ListPeers() {
		if p.Spec.Class == v1alpha1.Worker {
			continue
		}
		its := seen[member.ServerID(p.Spec.ServerID)]
		switch its.State {
		case member.Dead, member.Left, member.Stopped, member.Restarting:
			continue
		case member.Alive, member.Suspect: // its daemon answers, or did a moment ago
		}
		if addrs := currentAddresses(p, its); len(addrs) > 0 {
			at[netip.AddrPortFrom(addrs[0], uint16(p.Spec.Port))] = true
		}
	}
	return slices.SortedFunc(maps.Keys(at), netip.AddrPort.Compare)
}

// NodeAddresses returns the addresses of the peers on record that run pods.
func (m *Roster) NodeAddresses() []netip.Addr {
	return m.AddressesWhere(func(p *v1alpha1.Peer) bool { return !p.Spec.APIOnly })
}

// AddressesWhere returns the first addresses of the peers on record for which is is true.
func (m *Roster) AddressesWhere(is func(*v1alpha1.Peer) bool) []netip.Addr {
	var out []netip.Addr
	for _, p := range m.ListPeers() {
		if addrs := ParseAddrs(p.Spec.Addresses); len(addrs) > 0 && is(p) {
			out = append(out, addrs[0])
		}
	}
	return out
}

// IsAPIOnly says of a peer on record that it registers no Node.
func (m *Roster) IsAPIOnly(name string) bool {
	p := m.FindPeer(name)
	return p != nil && p.Spec.APIOnly
}

// FindPeer returns the record of a peer, or nil.
func (m *Roster) FindPeer(name string) *v1alpha1.Peer {
	for _, p := range m.ListPeers() {
		if p.Name == name {
			return p
		}
	}
	return nil
}

// IsLeaving reports whether this peer goes for good: its record says so, or is no
// longer there. A record that it has not met yet says nothing: others would
// evict the pods of a machine that is well.
func (m *Roster) IsLeaving() bool {
	for _, p := range m.ListPeers() {
		if p.Spec.ServerID == string(m.config.Store.ServerID()) {
			return p.Spec.Leaving
		}
	}
	return m.wasRecorded.Load()
}

// HasRecord reports whether a peer of that name is on record.
func (m *Roster) HasRecord(name string) bool {
	return slices.ContainsFunc(m.ListPeers(), func(p *v1alpha1.Peer) bool { return p.Name == name })
}

// AddressesByName returns the first address of each peer on record, by name.
func (m *Roster) AddressesByName() map[member.Name]string {
	out := map[member.Name]string{}
	for _, p := range m.ListPeers() {
		out[member.Name(p.Name)] = p.Spec.Addresses[0]
	}
	return out
}

// ListPorts returns where the full peers are dialed, by name.
func (m *Roster) ListPorts() map[string]netip.AddrPort {
	all := map[string]netip.AddrPort{}
	for _, p := range m.ListPeers() {
		if p.Spec.Class != v1alpha1.Worker {
			all[p.Name] = FindPort(p)
		}
	}
	return all
}

// DescribePeers returns the machines on record as workers need them.
func (m *Roster) DescribePeers() []presence.Peer {
	seen := m.SeenByGossip()
	var out []presence.Peer
	for _, p := range m.ListPeers() {
		its := seen[member.ServerID(p.Spec.ServerID)]
		out = append(out, presence.Peer{
			Name: member.Name(p.Name), ServerID: member.ServerID(p.Spec.ServerID), Fingerprint: p.Spec.Fingerprint,
			Addresses: currentAddresses(p, its), Port: uint16(p.Spec.Port), Zone: p.Spec.Zone, Version: its.Version, State: its.State,
			PodCIDRs: ParseValidPrefixes(p.Spec.PodCIDRs), Worker: p.Spec.Class == v1alpha1.Worker, Uplink: uplinkOf(p),
		})
	}
	return out
}

// HasSynced reports whether the records have been read since the start.
func (m *Roster) HasSynced() bool { return m.records.HasSynced() }

// Changed returns a channel that is closed when the machines of the pod network change next.
func (m *Roster) Changed() <-chan struct{} { return m.config.Network.Changed() }
