package fsm

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"skein.dev/skein/api/role"
	"skein.dev/skein/api/store"
)

// Jump is the distance by which a recovery moves the revision.
const Jump = 1 << 30

// Machine applies log entries. One goroutine applies; any number read.
type Machine struct {
	state   atomic.Pointer[State]
	history history

	// The rest is the applying goroutine's.
	dataHash uint64 // of the entries' own hashes: can be computed again from the data
	sessions sessions
}

// New returns a machine as every cluster starts: revision 1, no data.
func New(l Limits) *Machine {
	m := &Machine{history: history{limits: l.withDefaults()}, sessions: newSessions()}
	m.installState(&State{View: View{rev: 1}}, 0)
	return m
}

// installState makes s the machine's state and its only past.
func (m *Machine) installState(s *State, sum uint64) {
	m.dataHash = sum
	m.history.resetTo(record{rev: s.rev, clock: s.Clock, hash: s.Hash, tree: s.root})
	m.state.Store(s)
}

// State returns the state after the last applied entry.
func (m *Machine) State() *State { return m.state.Load() }

// Outcome is the result of one item of an entry.
type Outcome struct {
	// ID is the request's; zero for a command.
	ID RequestID
	// Duplicate says that ID was applied before, and its fate told then.
	Duplicate bool
	Result    store.Result
	Err       error // store.ErrFenced, store.ErrTooLarge, ErrMalformed
}

// Applied is the result of an entry.
type Applied struct {
	// Events are all changes, in order.
	Events   []*store.Event
	Outcomes []Outcome
	// Roles says that an assignment changed, Reset that history was cut.
	Roles, Reset bool
	// Err is why the whole entry was refused; it changed nothing.
	Err error
}

// Apply applies the entry at index. An index that is not above the last one
// changes nothing: the entry was applied already.
func (m *Machine) Apply(index uint64, data []byte) Applied {
	old := m.state.Load()
	if index <= old.Index {
		return Applied{}
	}
	s := *old
	s.Index = index
	if s.Frozen != nil {
		return Applied{Err: s.Frozen}
	}
	env, err := decodeEnvelope(data, m.history.limits.FeatureLevel)
	if err != nil {
		if data != nil && isTooNew(err) {
			s.Index = old.Index // the newer program will apply it
			s.Frozen = err
		}
		m.state.Store(&s)
		return Applied{Err: err}
	}
	s.Clock = max(s.Clock, env.clock)
	var a Applied
	a.Outcomes = make([]Outcome, 0, len(env.items))
	for _, it := range env.items {
		a.Outcomes = append(a.Outcomes, m.applyItem(&s, it, &a))
	}
	m.state.Store(&s)
	return a
}

func (m *Machine) applyItem(s *State, it Item, a *Applied) Outcome {
	d := reader{b: it}
	k := kind(d.readByte())
	if k != kindTxn {
		c, err := decodeCommand(k, &d)
		if err != nil {
			return Outcome{Err: err}
		}
		return m.applyCommand(s, c, a)
	}
	r, err := decodeRequest(&d)
	if r.ID.Peer == "" {
		return Outcome{Err: fmt.Errorf("%w: request without id", ErrMalformed)}
	}
	if !m.sessions.admitRequest(r.ID, r.Floor) {
		return Outcome{ID: r.ID, Duplicate: true}
	}
	if err != nil {
		return Outcome{ID: r.ID, Err: err}
	}
	res, err := m.applyTxn(s, r.Txn, a)
	return Outcome{ID: r.ID, Result: res, Err: err}
}

func (m *Machine) applyTxn(s *State, t store.Txn, a *Applied) (store.Result, error) {
	if f := t.Fence; f != nil {
		if now := s.Role(f.Role); now.Epoch != f.Epoch {
			return store.Result{}, fmt.Errorf("%s, now at epoch %d: %w", f, now.Epoch, store.ErrFenced)
		}
	}
	for _, g := range t.Compare {
		e := s.root.findKey(g.Key)
		if (e == nil && g.ModRevision != 0) || (e != nil && e.ModRevision != g.ModRevision) {
			return store.Result{Revision: s.rev, Conflict: e}, nil
		}
	}
	rev := s.rev + 1
	res := store.Result{
		Succeeded: true,
		KVs:       make([]*store.KeyValue, len(t.Ops)),
		PrevKVs:   make([]*store.KeyValue, len(t.Ops)),
	}
	root := s.root
	var events []*store.Event
	for i, o := range t.Ops {
		prev := root.findKey(o.Key)
		res.PrevKVs[i] = prev
		if o.Delete {
			if prev == nil {
				continue
			}
			root = root.withoutKey(o.Key)
		} else {
			e := &store.KeyValue{Key: o.Key, Value: o.Value, CreateRevision: rev, ModRevision: rev, TTL: o.TTL}
			if o.TTL > 0 {
				e.ExpiresAt = s.Clock + o.TTL*int64(time.Second)
			}
			if prev != nil {
				e.Key, e.CreateRevision = prev.Key, prev.CreateRevision
			}
			res.KVs[i] = e
			root = root.withKey(e)
		}
		m.dataHash += keyValueHash(res.KVs[i]) - keyValueHash(prev)
		events = append(events, &store.Event{Revision: rev, Key: o.Key, KV: res.KVs[i], PrevKV: prev})
	}
	if len(events) > 0 {
		s.root = root
		m.nextRevision(s, events, 0)
		a.Events = append(a.Events, events...)
	}
	res.Revision = s.rev
	return res, nil
}

// nextRevision makes the next revision. extra stands for a change outside the
// data.
func (m *Machine) nextRevision(s *State, events []*store.Event, extra uint64) {
	s.rev++
	s.Hash = hashWords(s.Hash, m.dataHash, uint64(s.rev), extra)
	m.history.addRecord(record{rev: s.rev, clock: s.Clock, hash: s.Hash, tree: s.root, events: events})
}

func (m *Machine) applyCommand(s *State, c Command, a *Applied) Outcome {
	before := s.rev
	switch {
	case c.Assign != nil:
		a.Roles = m.assignRole(s, *c.Assign) || a.Roles
	case c.Compact != nil:
		if s.rev == c.Compact.Expect {
			m.nextRevision(s, nil, 0)
			s.Compacted = s.rev
			m.history.dropAllButNewest()
		}
	case c.Recover != nil:
		m.startIncarnation(s, *c.Recover, a)
	case c.Level > s.Level:
		s.Level = c.Level
		m.nextRevision(s, nil, uint64(c.Level))
	}
	return Outcome{Result: store.Result{Revision: s.rev, Succeeded: s.rev != before}}
}

func (m *Machine) assignRole(s *State, c Assign) bool {
	now := s.Role(c.Role)
	if c.Role == "" || now.Epoch != c.Epoch {
		return false
	}
	m.setRole(s, Assigned{
		Assignment: role.Assignment{Role: c.Role, Holder: c.Holder, Epoch: now.Epoch + 1},
		Revision:   s.rev + 1,
	})
	m.nextRevision(s, nil, xxhash.Sum64String(string(c.Role)+"\x00"+c.Holder)+now.Epoch+1)
	return true
}

func (m *Machine) setRole(s *State, a Assigned) {
	s.roles = slices.DeleteFunc(slices.Clone(s.roles), func(b Assigned) bool { return b.Role == a.Role })
	s.roles = append(s.roles, a)
	slices.SortFunc(s.roles, func(a, b Assigned) int { return cmp.Compare(a.Role, b.Role) })
}

// startIncarnation founds a cluster, or with Jump continues one after a recovery.
// Then no role survives: its holder held it in a cluster that no longer exists.
func (m *Machine) startIncarnation(s *State, c Recover, a *Applied) {
	if c.Incarnation == "" || (!c.Jump && s.Incarnation != "") {
		return
	}
	s.Incarnation = c.Incarnation
	if !c.Jump {
		m.nextRevision(s, nil, xxhash.Sum64String(c.Incarnation))
		return
	}
	s.rev += Jump
	for _, r := range slices.Clone(s.roles) {
		m.setRole(s, Assigned{Assignment: role.Assignment{Role: r.Role, Epoch: r.Epoch + 1}, Revision: s.rev})
	}
	m.sessions = newSessions()
	s.Hash = hashWords(s.Hash, m.dataHash, uint64(s.rev), xxhash.Sum64String(c.Incarnation))
	s.Compacted = s.rev
	m.history.resetTo(record{rev: s.rev, clock: s.Clock, hash: s.Hash, tree: s.root})
	a.Roles, a.Reset = true, true
}

// keyValueHash returns the hash of one key; nil has 0.
func keyValueHash(e *store.KeyValue) uint64 {
	if e == nil {
		return 0
	}
	return hashWords(xxhash.Sum64String(e.Key), xxhash.Sum64(e.Value), uint64(e.CreateRevision), uint64(e.ModRevision)) ^ uint64(e.TTL)
}

func hashWords(a, b, c, d uint64) uint64 {
	var w [32]byte
	binary.BigEndian.PutUint64(w[0:], a)
	binary.BigEndian.PutUint64(w[8:], b)
	binary.BigEndian.PutUint64(w[16:], c)
	binary.BigEndian.PutUint64(w[24:], d)
	return xxhash.Sum64(w[:])
}
