package roster

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/store"
	"skein.dev/skein/gossip"
	"skein.dev/skein/network"
	"skein.dev/skein/raftstore"
)

// Store is the replicated store, whose servers follow the roster.
type Store interface {
	store.Store
	ServerID() member.ServerID
	Status() raftstore.Status
	SetMembers([]raftstore.Member)
}

// Gossip reports the peers' health, and is told who is on record.
type Gossip interface {
	member.View
	SetRecords([]gossip.Member)
}

// Config has what a [Roster] reads, and whom it tells.
type Config struct {
	Client  Client
	Store   Store
	Gossip  Gossip
	Gate    *Gate
	Network *network.Feed
	// Save keeps the records for the next start.
	Save func([]*v1alpha1.Peer) error
	// Forget is called on the store's leader for a peer whose record is gone.
	Forget func(context.Context, member.Name) error
	Log    *slog.Logger
}

// Roster combines the Peer objects with the health that gossip reports, and passes the result
// to the store, gossip, the pod network and the [Gate].
type Roster struct {
	config  Config
	records cache.SharedIndexInformer // of Peers

	witnesses        atomic.Pointer[[]raftstore.Member]
	witnessesChanged chan struct{} // holds at most one
	wasRecorded      atomic.Bool   // this peer has been on record since it started
}

// New returns a roster that is empty until it runs.
func New(c Config) *Roster {
	return &Roster{config: c, records: newPeerInformer(c.Client), witnessesChanged: make(chan struct{}, 1)}
}

// Run follows records and gossip until ctx ends.
func (m *Roster) Run(ctx context.Context) error {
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
		return fmt.Errorf("watch peers: %w", err)
	}
	go m.records.RunWithContext(ctx)
	if !cache.WaitForCacheSync(ctx.Done(), reg.HasSynced) {
		return nil
	}
	for {
		health := m.config.Gossip.Changed()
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
func (m *Roster) releaseRanges(ctx context.Context, gone any) {
	if last, ok := gone.(cache.DeletedFinalStateUnknown); ok {
		gone = last.Obj
	}
	p, ok := gone.(*v1alpha1.Peer)
	if !ok || m.config.Store.Status().Leader != m.config.Store.ServerID() {
		return
	}
	if err := ReleasePodCIDRs(ctx, m.config.Store, member.Name(p.Name)); err != nil {
		m.config.Log.WarnContext(ctx, "cannot release the pod ranges of a peer that left", "peer", p.Name, "err", err)
	}
	if err := m.config.Forget(ctx, member.Name(p.Name)); err != nil {
		m.config.Log.WarnContext(ctx, "cannot clear the loss record of a peer that left", "peer", p.Name, "err", err)
	}
}

// publishRecords passes the current peers to all components, which compare by themselves. It
// reports whether everything could be read and saved.
func (m *Roster) publishRecords(ctx context.Context) bool {
	peers := m.ListPeers()
	if len(peers) == 0 {
		return true // a joiner's replica is still empty: what it was told at joining holds
	}
	seen := m.SeenByGossip()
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
				ServerID: id, Name: name, Address: DialAddress(p, seen[id]), Zone: p.Spec.Zone,
				Dead: seen[id].State == member.Dead, Leaving: p.Spec.Leaving, Declines: RolesOf(p),
			})
		}
		talkers = append(talkers, gossip.Member{
			Name: name, ServerID: id, Addresses: ParseAddrs(p.Spec.Addresses),
			Port: uint16(p.Spec.Port), Zone: p.Spec.Zone, Worker: worker,
		})
		if p.Spec.APIOnly {
			continue // it has no part in the pod network
		}
		hosts = append(hosts, network.Peer{
			Name: name, Addresses: currentAddresses(p, seen[id]), PodCIDRs: ParseValidPrefixes(p.Spec.PodCIDRs),
			MTU: int(p.Spec.MTU), WireGuardKey: p.Spec.WireGuardKey, Worker: worker,
		})
	}
	if _, ok := fingerprints[m.config.Store.ServerID()]; ok {
		m.wasRecorded.Store(true)
	}
	lookups := context.WithoutCancel(ctx) // the gate outlives Run, and admits when a lookup fails
	m.config.Gate.setKnownFingerprints(fingerprints, func(id member.ServerID) (string, error) { return lookUpFingerprint(lookups, m.config.Client, id) })
	m.config.Gate.setWorkerKeys(workers) // before the disk: a worker that has left would register its Node again
	forgot := m.config.Save(peers)
	if forgot != nil {
		m.config.Log.DebugContext(ctx, "cannot save the other peers' addresses yet", "err", forgot)
	}
	replaced, err := m.findReplaced(ctx, fingerprints)
	if err != nil {
		m.config.Log.DebugContext(ctx, "cannot check for servers without a peer record yet", "err", err)
	}
	m.config.Store.SetMembers(slices.Concat(voters, replaced, m.listWitnesses()))
	m.config.Gossip.SetRecords(talkers)
	m.config.Network.Set(hosts)
	return err == nil && forgot == nil
}

func (m *Roster) listWitnesses() []raftstore.Member {
	if all := m.witnesses.Load(); all != nil {
		return *all
	}
	return nil
}

// SetWitnesses replaces the members of the store that have no Peer.
func (m *Roster) SetWitnesses(all []raftstore.Member) {
	if slices.EqualFunc(all, m.listWitnesses(), raftstore.Member.Equal) {
		return
	}
	m.witnesses.Store(&all)
	select {
	case m.witnessesChanged <- struct{}{}:
	default:
	}
}

// findReplaced returns servers of the store that no peer has any more: a machine was
// emptied and has joined again under its name. What this peer follows may be
// older than the store's configuration, so the mesh is asked for its records.
func (m *Roster) findReplaced(ctx context.Context, known map[member.ServerID]string) ([]raftstore.Member, error) {
	st := m.config.Store.Status()
	unknown := slices.DeleteFunc(slices.Concat(st.Voters, st.Nonvoters), func(id member.ServerID) bool {
		_, ok := known[id]
		return ok || id.IsWitness()
	})
	if len(unknown) == 0 || !m.config.Store.Verified() {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	now, err := m.config.Client.List(ctx, metav1.ListOptions{})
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
