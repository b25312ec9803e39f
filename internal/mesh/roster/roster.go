package daemon

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/gossip"
	"skein.dev/skein/identity"
	"skein.dev/skein/link"
	"skein.dev/skein/network"
	"skein.dev/skein/raftstore"
)

// membership combines the Peer objects with the health that gossip reports, and passes
// the result to the store, gossip, the pod network and the authorization of peer
// connections.
type membership struct {
	records     cache.SharedIndexInformer // of Peers
	pool        *gossip.Pool
	store       *raftstore.Store
	networkFeed *network.Feed
	client      peerClient
	log         *slog.Logger
	// remember keeps what is on record for the next start.
	saveRecords func([]*v1alpha1.Peer) error
	// readFingerprint returns the fingerprint on record of a server id as the mesh has it
	// now, "" if there is none, and fails if that cannot be found out.
	readFingerprint func(member.ServerID) (string, error)

	// isNewKey reports whether a certificate shows the new key of a peer, before that is on
	// record.
	isNewKey func(*x509.Certificate) bool

	witnesses        atomic.Pointer[[]raftstore.Member]
	witnessesChanged chan struct{} // holds at most one

	wasRecorded atomic.Bool // this peer has been on record since it started

	knownFingerprints  atomic.Pointer[map[member.ServerID]string] // fingerprints on record
	formerFingerprints sync.Map                                   // fingerprints that were on record
	// workerKeys has a channel for each worker on record, by its key's fingerprint. It is closed
	// when the record has gone.
	workerKeys atomic.Pointer[map[string]chan struct{}]
}

// Run follows records and gossip until ctx ends.
func (m *membership) Run(ctx context.Context) error {
	changed := make(chan struct{}, 1)
	wake := func(any) {
		select {
		case changed <- struct{}{}:
		default:
		}
	}
	reg, err := m.records.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc: wake, UpdateFunc: func(_, o any) { wake(o) },
		DeleteFunc: func(o any) {
			m.releaseRanges(ctx, o)
			wake(o)
		},
	})
	if err != nil {
		return fmt.Errorf("follow peers: %w", err)
	}
	go m.records.RunWithContext(ctx)
	if !cache.WaitForCacheSync(ctx.Done(), reg.HasSynced) {
		return nil
	}
	for {
		health := m.pool.Changed()
		var again <-chan time.Time
		if !m.publishRecords(ctx) {
			again = time.After(time.Second)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-health:
		case <-m.witnessesChanged:
		case <-again:
		}
	}
}

// releaseRanges gives back the pod ranges of a peer whose record is gone. The
// store's leader does it; should it die over it, the ranges stay the name's
// until a peer of that name joins again.
func (m *membership) releaseRanges(ctx context.Context, gone any) {
	if last, ok := gone.(cache.DeletedFinalStateUnknown); ok {
		gone = last.Obj
	}
	p, ok := gone.(*v1alpha1.Peer)
	if !ok || m.store.Status().Leader != m.store.ServerID() {
		return
	}
	if err := releasePodCIDRs(ctx, m.store, member.Name(p.Name)); err != nil {
		m.log.WarnContext(ctx, "pod ranges of a peer that left were not released", "peer", p.Name, "err", err)
	}
	if err := (losses{m.store}).forgetLoss(ctx, member.Name(p.Name)); err != nil {
		m.log.WarnContext(ctx, "the record that a peer was lost stays, though it left", "peer", p.Name, "err", err)
	}
}

// publishRecords passes the current peers to all components, which compare by themselves. It
// reports whether everything could be read and saved.
func (m *membership) publishRecords(ctx context.Context) bool {
	peers := m.listPeers()
	if len(peers) == 0 {
		return true // a joiner's replica is still empty: what it was told at joining holds
	}
	seen := m.seenByGossip()
	fingerprints, workers := map[member.ServerID]string{}, []string{}
	var voters []raftstore.Member
	var talkers []gossip.Member
	var hosts []network.Peer
	for _, p := range peers {
		id, name, worker := member.ServerID(p.Spec.ServerID), member.Name(p.Name), p.Spec.Class == v1alpha1.Worker
		if worker {
			workers = append(workers, p.Spec.Fingerprint)
		} else { // only full peers may open peer links, and be in raft
			fingerprints[id] = p.Spec.Fingerprint
			voters = append(voters, raftstore.Member{
				ServerID: id, Name: name, Address: dialAddress(p, seen[id]), Zone: p.Spec.Zone,
				Dead: seen[id].State == member.Dead, Leaving: p.Spec.Leaving, Declines: rolesOf(p),
			})
		}
		talkers = append(talkers, gossip.Member{
			Name: name, ServerID: id, Addresses: parseAddrs(p.Spec.Addresses),
			Port: uint16(p.Spec.Port), Zone: p.Spec.Zone, Worker: worker,
		})
		if p.Spec.APIOnly {
			continue // it has no part in the pod network
		}
		hosts = append(hosts, network.Peer{
			Name: name, Addresses: currentAddresses(p, seen[id]), PodCIDRs: parseValidPrefixes(p.Spec.PodCIDRs),
			MTU: int(p.Spec.MTU), WireGuardKey: p.Spec.WireGuardKey, Worker: worker,
		})
	}
	if _, ok := fingerprints[m.store.ServerID()]; ok {
		m.wasRecorded.Store(true)
	}
	m.setKnownFingerprints(fingerprints)
	m.setWorkerKeys(workers) // before the disk: a worker that has left would register its Node again
	forgot := m.saveRecords(peers)
	if forgot != nil {
		m.log.DebugContext(ctx, "addresses of the other peers were not saved yet", "err", forgot)
	}
	replaced, err := m.findReplaced(ctx, fingerprints)
	if err != nil {
		m.log.DebugContext(ctx, "servers without a record are left alone for now", "err", err)
	}
	m.store.SetMembers(slices.Concat(voters, replaced, m.listWitnesses()))
	m.pool.SetRecords(talkers)
	m.networkFeed.Set(hosts)
	return err == nil && forgot == nil
}

func (m *membership) listWitnesses() []raftstore.Member {
	if all := m.witnesses.Load(); all != nil {
		return *all
	}
	return nil
}

// setWitnesses replaces the members of the store that have no Peer.
func (m *membership) setWitnesses(all []raftstore.Member) {
	if slices.EqualFunc(all, m.listWitnesses(), raftstore.Member.Equal) {
		return
	}
	m.witnesses.Store(&all)
	select {
	case m.witnessesChanged <- struct{}{}:
	default:
	}
}

// setKnownFingerprints replaces the fingerprints on record and remembers those that went.
func (m *membership) setKnownFingerprints(fingerprints map[member.ServerID]string) {
	if before := m.knownFingerprints.Swap(&fingerprints); before != nil {
		now := slices.Collect(maps.Values(fingerprints))
		for _, key := range *before {
			if !slices.Contains(now, key) { // a peer may have become another server
				m.formerFingerprints.Store(key, true)
			}
		}
	}
}

// seenByGossip returns the peers that gossip knows, by server id.
func (m *membership) seenByGossip() map[member.ServerID]member.Peer {
	out := map[member.ServerID]member.Peer{}
	for _, p := range m.pool.Peers() {
		out[p.ServerID] = p
	}
	return out
}

// currentAddresses returns the addresses of a peer on record: those that gossip has, if
// it sees that very peer. One that was given another address can only write it
// down once the store's leader reaches it there.
func currentAddresses(p *v1alpha1.Peer, seen member.Peer) []netip.Addr {
	if len(seen.Addresses) > 0 {
		return seen.Addresses
	}
	return parseAddrs(p.Spec.Addresses)
}

// dialAddress returns host:port at which other peers dial p.
func dialAddress(p *v1alpha1.Peer, seen member.Peer) string {
	if at := currentAddresses(p, seen); len(at) > 0 {
		return netip.AddrPortFrom(at[0], uint16(p.Spec.Port)).String()
	}
	return hostPort(*p)
}

// findReplaced returns servers of the store that no peer has any more: a machine was
// emptied and has joined again under its name. What this peer follows may be
// older than the store's configuration, so the mesh is asked for its records.
func (m *membership) findReplaced(ctx context.Context, known map[member.ServerID]string) ([]raftstore.Member, error) {
	st := m.store.Status()
	unknown := slices.DeleteFunc(slices.Concat(st.Voters, st.Nonvoters), func(id member.ServerID) bool {
		_, ok := known[id]
		return ok || id.IsWitness()
	})
	if len(unknown) == 0 || !m.store.Verified() {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	now, err := m.client.List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list peers: %w", err)
	}
	return withoutRecord(unknown, now.Items), nil
}

// withoutRecord are the servers that none of peers is.
func withoutRecord(servers []member.ServerID, peers []v1alpha1.Peer) []raftstore.Member {
	var gone []raftstore.Member
	for _, id := range servers {
		if !slices.ContainsFunc(peers, func(p v1alpha1.Peer) bool { return p.Spec.ServerID == string(id) }) {
			gone = append(gone, raftstore.Member{ServerID: id, Dead: true, Leaving: true})
		}
	}
	return gone
}

func (m *membership) listPeers() []*v1alpha1.Peer {
	var out []*v1alpha1.Peer
	for _, o := range m.records.GetStore().List() {
		if p, ok := o.(*v1alpha1.Peer); ok && len(p.Spec.Addresses) > 0 {
			out = append(out, p)
		}
	}
	slices.SortFunc(out, func(a, b *v1alpha1.Peer) int { return strings.Compare(a.Name, b.Name) })
	return out
}

// errUnknownPeer refuses a link of a server id or a key that is not on record.
var errUnknownPeer = errors.New("this peer is not on record, or its key is another")

// authorizePeer decides about a peer link. Until this peer has records of its
// own, it accepts every certificate that the authority of peers has signed: a joiner
// knows the others only by that.
func (m *membership) authorizePeer(r link.Remote) error {
	if r.Protocol == link.Keys {
		return nil // serveKeys decides
	}
	if r.Protocol == link.Witness {
		return authorizeWitness(r)
	}
	known := m.knownFingerprints.Load()
	if known == nil {
		if r.Expired {
			return errUnknownPeer
		}
		return nil
	}
	fingerprint, ok := (*known)[r.ServerID]
	if ok && (fingerprint == r.Fingerprint || m.isNewKey != nil && m.isNewKey(r.Certificate)) {
		return nil
	}
	if _, left := m.formerFingerprints.Load(r.Fingerprint); ok || left || r.Expired {
		return errUnknownPeer
	}
	// It was admitted a moment ago, or while this peer was cut off, or it has
	// left the mesh and still has its certificate.
	recorded, err := m.readFingerprint(r.ServerID)
	if err != nil {
		return nil //nolint:nilerr // without quorum it may be the very leader that this peer waits for
	}
	if recorded != r.Fingerprint {
		return errUnknownPeer
	}
	return nil
}

// lookupTime bounds the linearizable read of Peers that a connection of an unknown peer
// waits for.
const lookupTime = time.Second

// lookUpFingerprint returns the fingerprint that the mesh has of a server id now, ""
// if there is none. It fails without quorum.
func lookUpFingerprint(ctx context.Context, peers peerClient, id member.ServerID) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTime)
	defer cancel()
	all, err := peers.List(ctx, metav1.ListOptions{})
	if err != nil {
		return "", fmt.Errorf("look up peer: %w", err)
	}
	for _, p := range all.Items {
		if p.Spec.ServerID == string(id) {
			return p.Spec.Fingerprint, nil
		}
	}
	return "", nil
}

// seedMembers are the peers a joiner was told of, for gossip to begin with.
func seedMembers(seeds []identity.PeerAddress) []gossip.Member {
	var out []gossip.Member
	for _, s := range seeds {
		at, err := netip.ParseAddrPort(s.Address)
		if err != nil {
			continue
		}
		out = append(out, gossip.Member{Name: s.Name, ServerID: s.ServerID, Addresses: []netip.Addr{at.Addr()}, Port: at.Port()})
	}
	return out
}

func parseValidPrefixes(texts []string) []netip.Prefix {
	var out []netip.Prefix
	for _, t := range texts {
		if p, err := netip.ParsePrefix(t); err == nil {
			out = append(out, p)
		}
	}
	return out
}

// apiEndpoints returns the API addresses of the peers whose daemon answers, for the
// Service default/kubernetes; this peer is always among them.
func (m *membership) apiEndpoints() []netip.AddrPort {
	seen := m.seenByGossip()
	at := map[netip.AddrPort]bool{}
	for _, p := range m.listPeers() {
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

// nodeAddresses returns the addresses of the peers on record that run pods.
func (m *membership) nodeAddresses() []netip.Addr {
	return m.addressesWhere(func(p *v1alpha1.Peer) bool { return !p.Spec.APIOnly })
}

// addressesWhere returns the first addresses of the peers on record for which is is true.
func (m *membership) addressesWhere(is func(*v1alpha1.Peer) bool) []netip.Addr {
	var out []netip.Addr
	for _, p := range m.listPeers() {
		if addrs := parseAddrs(p.Spec.Addresses); len(addrs) > 0 && is(p) {
			out = append(out, addrs[0])
		}
	}
	return out
}

// apiOnly says of a peer on record that it registers no Node.
func (m *membership) apiOnly(name string) bool {
	if m.records == nil {
		return false
	}
	p := m.findPeer(name)
	return p != nil && p.Spec.APIOnly
}
