package sim_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/role"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/api/store"
	"skein.dev/skein/raftstore"
	"skein.dev/skein/raftstore/fsm"
)

// mesh is some peers on one network.
type mesh struct {
	t       *testing.T
	rng     *rand.Rand
	fabric  *fabric
	peers   []*peer
	closing sync.WaitGroup

	snapshotBytes int               // of a peer that starts
	limits        fsm.Limits        // likewise
	replaced      []member.ServerID // servers whose data are lost
	mostVoters    int               // as the setting has it; 0: by size
	hasSlowDisk   bool              // one peer's disk is always slow
	hasTails      bool              // the newest entries are in files, as on real disks

	mu          sync.Mutex // guards the fields below
	hashes      map[store.Revision]string
	epochs      map[*raftstore.Store]map[role.Name]uint64
	epochStarts map[role.Name]map[uint64]store.Revision // when an epoch of a role began
}

// peer is one machine; store is nil while it is down. Its id and the contents of
// its disk change when it loses its data.
type peer struct {
	name    member.Name
	id      member.ServerID
	platter *diskContents
	address string
	founder bool

	mu             sync.Mutex // guards the fields below
	store          *raftstore.Store
	drive          *simDisk
	net            *network
	cancel         context.CancelFunc
	dead           bool        // as the mesh's members are told
	leaving        bool        // likewise
	dataLost       bool        // its store has ended because its data are wrong
	withoutMembers bool        // it is told of no member: its records come with the log
	featureLevel   uint32      // that its program understands; 0: this one's
	onTrial        atomic.Bool // it may go back to the program before
}

func newMesh(t *testing.T, seed uint64, n int) *mesh {
	t.Helper()
	rng := rand.New(rand.NewPCG(seed, 0))
	m := &mesh{
		t: t, rng: rng, fabric: newFabric(rand.New(rand.NewPCG(seed, 1))),
		hashes: map[store.Revision]string{}, epochs: map[*raftstore.Store]map[role.Name]uint64{},
		epochStarts:   map[role.Name]map[uint64]store.Revision{},
		snapshotBytes: 8 << 10,
	}
	for range n {
		m.addPeer()
	}
	return m
}

// addPeer makes one more peer, empty and not running.
func (m *mesh) addPeer() *peer {
	i := len(m.peers)
	p := &peer{
		name: member.Name(fmt.Sprintf("p%d", i)), id: member.ServerID(fmt.Sprintf("s%d", i)), platter: newDiskContents(),
		address: fmt.Sprintf("a%d", i), founder: i == 0,
	}
	m.peers = append(m.peers, p)
	return p
}

// attachDisk returns a disk with the contents of p's; it fails once g is shut.
func (m *mesh) attachDisk(p *peer, g *processGate) *simDisk {
	if m.hasTails && p.platter.tail == nil {
		p.platter.tail = raftstore.EmptyTail(8 << 10)
		p.platter.written = slices.Clone(p.platter.tail)
	}
	return &simDisk{diskContents: p.platter, gate: g, rng: rand.New(rand.NewPCG(m.rng.Uint64(), 2)), sync: 500 * time.Microsecond}
}

// startPeer starts peer i with the contents of its disk.
func (m *mesh) startPeer(i int) {
	m.t.Helper()
	p := m.peers[i]
	if p.net != nil {
		p.net.shutDown()
	}
	g := newGate(m.rng.Uint64(), p.name)
	n, id := &network{fabric: m.fabric, id: p.id, gate: g}, p.id
	d := m.attachDisk(p, g)
	limits := m.limits
	limits.FeatureLevel = p.featureLevel
	storage, err := d.storage()
	if err != nil {
		m.t.Fatalf("open the disk of %s: %v", p.id, err)
	}
	var keys func() [][]byte
	if !id.IsWitness() {
		keys = func() [][]byte { return [][]byte{make([]byte, 32)} }
	}
	s, err := raftstore.Open(raftstore.Config{
		ServerID: p.id, Name: p.name, Address: p.address, Bootstrap: p.founder, Storage: storage,
		Raft: n.endpoint(p.address, ":raft"), PeerRPC: n.endpoint(p.address, ":link"),
		SnapshotBytes: m.snapshotBytes, Limits: limits, Log: slog.New(g), OnTrial: p.onTrial.Load, WitnessKeys: keys,
	})
	if err != nil {
		m.t.Fatalf("open %s: %v", p.id, err)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(m.t.Context()))
	done := make(chan struct{})
	go func() {
		defer close(done)
		err := s.Run(ctx)
		if errors.Is(err, raftstore.ErrLost) {
			p.mu.Lock()
			p.dataLost = true
			p.mu.Unlock()
		} else if err != nil && !n.isDown() {
			m.t.Errorf("run %s: %v", id, err)
		}
	}()
	p.mu.Lock()
	p.store, p.drive, p.net, p.dead, p.dataLost = s, d, n, false, false
	p.cancel = func() {
		cancel()
		m.closing.Go(func() {
			<-done
			_ = s.Close() // a crashed disk refuses the last write
		})
	}
	p.mu.Unlock()
	m.sendMembers()
}

// killPeer ends a peer at once: its connections first, then its disk, in
// mid-write.
func (m *mesh) killPeer(i int) { m.endPeer(i, (*network).shutDown) }

// cutPower takes a machine's power: no other peer is told that it has ended.
func (m *mesh) cutPower(i int) { m.endPeer(i, (*network).unplug) }

func (m *mesh) endPeer(i int, quiet func(*network)) {
	p := m.peers[i]
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.store == nil {
		return
	}
	quiet(p.net)
	p.drive.crash()
	p.cancel()
	p.store = nil
	p.net.gate.open(0) // to end
}

// stopPeer ends a peer in order.
func (m *mesh) stopPeer(i int) {
	m.resume(i, 0)
	p := m.peers[i]
	p.mu.Lock()
	s, cancel, n := p.store, p.cancel, p.net
	p.store = nil
	p.mu.Unlock()
	if s != nil {
		cancel()
		m.closing.Wait()
		n.shutDown()
	}
}

func (m *mesh) stopAll() {
	for i, p := range m.peers {
		m.killPeer(i)
		if p.net != nil {
			p.net.shutDown()
		}
	}
	m.closing.Wait()
	time.Sleep(time.Second) // for what a gate still holds up
}

// replaceServer does what a daemon does that finds no data, or wrong ones: a
// quorum without it records it as a new server, and it begins anew.
func (m *mesh) replaceServer(i int) {
	m.t.Helper()
	p := m.peers[i]
	m.killPeer(i)
	m.waitUntil("the others record a new server", func() bool {
		for _, other := range m.peers {
			if s := other.serving(); s != nil {
				ctx, cancel := context.WithTimeout(m.t.Context(), time.Second)
				_, err := s.Propose(ctx, store.Txn{Ops: []store.Op{{Key: "/peers/" + string(p.name), Value: []byte(p.id)}}})
				cancel()
				return err == nil
			}
		}
		return false
	})
	m.replaced = append(m.replaced, p.id)
	p.id, p.platter, p.founder = p.id+"'", newDiskContents(), false
	m.startPeer(i)
}

// running returns p's store, or nil if nobody could ask it now.
func (p *peer) running() *raftstore.Store {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.store == nil || p.net.gate.isShut() {
		return nil
	}
	return p.store
}

// serving is running, but nil of a witness, too.
func (p *peer) serving() *raftstore.Store {
	if s := p.running(); s != nil && !s.ServerID().IsWitness() {
		return s
	}
	return nil
}

// sendMembers tells all stores the members, as the daemon would.
func (m *mesh) sendMembers() {
	var all []raftstore.Member
	for _, p := range m.peers {
		p.mu.Lock()
		all = append(all, raftstore.Member{ServerID: p.id, Name: p.name, Address: p.address, Dead: p.dead, Leaving: p.leaving})
		p.mu.Unlock()
	}
	for _, id := range m.replaced {
		all = append(all, raftstore.Member{ServerID: id, Dead: true, Leaving: true})
	}
	for _, p := range m.peers {
		if s := p.running(); s != nil && !p.withoutMembers {
			s.SetMembers(all)
		}
	}
}

func (m *mesh) ids() []member.ServerID {
	var out []member.ServerID
	for _, p := range m.peers {
		out = append(out, p.id)
	}
	return out
}

// leader returns the running full peer that leads, or -1.
func (m *mesh) leader() int {
	for i, p := range m.peers {
		if s := p.serving(); s != nil && s.Status().State == "Leader" {
			return i
		}
	}
	return -1
}

// checkInvariants checks what must hold at every moment: equal data at equal
// revisions, and epochs that only grow.
func (m *mesh) checkInvariants() {
	m.t.Helper()
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range m.peers {
		s := p.running()
		if s == nil {
			continue
		}
		st := s.Status()
		want, ok := m.hashes[st.Revision]
		if !ok {
			m.hashes[st.Revision] = st.Hash
		} else if want != st.Hash {
			m.t.Fatalf("%s has hash %s at revision %d, another peer %s", p.id, st.Hash, st.Revision, want)
		}
		if len(st.Diverged) > 0 || st.Frozen != "" {
			m.t.Fatalf("%s: diverged %v, frozen %q", p.id, st.Diverged, st.Frozen)
		}
		for _, a := range s.Assignments() {
			begun := s.AssignedAt(a.Role)
			if m.epochStarts[a.Role] == nil {
				m.epochStarts[a.Role] = map[uint64]store.Revision{}
			}
			if slices.Contains(s.Assignments(), a) {
				m.epochStarts[a.Role][a.Epoch] = begun
			}
			if m.epochs[s] == nil {
				m.epochs[s] = map[role.Name]uint64{}
			}
			if a.Epoch < m.epochs[s][a.Role] {
				m.t.Fatalf("%s: %s went from epoch %d back to %d", p.id, a.Role, m.epochs[s][a.Role], a.Epoch)
			}
			m.epochs[s][a.Role] = a.Epoch
		}
	}
}

// waitUntil waits until a condition holds, for at most two minutes of the bubble's
// time: a peer that was lost often waits for one until it may vote.
func (m *mesh) waitUntil(what string, ok func() bool) {
	m.t.Helper()
	for range 1200 {
		if ok() {
			return
		}
		time.Sleep(100 * time.Millisecond)
	}
	for _, p := range m.peers {
		if s := p.running(); s != nil {
			m.t.Logf("%s: %+v", p.id, s.Status())
		}
	}
	m.t.Fatalf("not within two minutes: %s", what)
}

// waitForAgreement waits until all running peers show one revision and hash.
func (m *mesh) waitForAgreement() {
	m.t.Helper()
	m.waitUntil("all peers agree", func() bool {
		first := ""
		for _, p := range m.peers {
			s := p.serving()
			if s == nil {
				continue
			}
			st := s.Status()
			one := fmt.Sprint(st.Revision, st.Hash)
			if st.Leader == "" || (first != "" && one != first) {
				return false
			}
			first = one
		}
		return true
	})
	m.checkInvariants()
}

// changeMostVoters changes the setting of how many peers vote; 0: by size.
func (m *mesh) changeMostVoters(most int) {
	m.t.Helper()
	value := setting.BySize
	if most > 0 {
		value = strconv.Itoa(most)
	}
	m.waitUntil("the number of voters is set", func() bool {
		l := m.leader()
		if l < 0 {
			return false
		}
		ctx, cancel := context.WithTimeout(m.t.Context(), 3*time.Second)
		defer cancel()
		_, err := m.peers[l].running().Propose(ctx, store.Txn{Ops: []store.Op{{Key: setting.Key(setting.Voters), Value: []byte(value)}}})
		return err == nil
	})
	m.mostVoters = most
}

// votersOf returns how many of n peers vote when all are well.
func (m *mesh) votersOf(n int) int {
	return min(cmp.Or(m.mostVoters, 5), (n-1)/2*2+1)
}

// waitForVoters waits until the configuration has so many voters and servers.
func (m *mesh) waitForVoters(voters, servers int) {
	m.t.Helper()
	m.waitUntil(fmt.Sprintf("%d voters of %d servers", voters, servers), func() bool {
		i := m.leader()
		if i < 0 {
			return false
		}
		st := m.peers[i].running().Status()
		return len(st.Voters) == voters && len(st.Voters)+len(st.Nonvoters) == servers
	})
}
