// Package owner decides which peer answers for an address of a pool or for the virtual address
// of the API, and for how long it may.
//
// The store has a record for each address with the peer that answers for it. That peer reads it
// again and again, and each linearizable read that shows it allows the peer to answer for
// [LeaseTime] from when the read began. Who stops answering by itself deletes the record after that,
// and the next peer may begin at once. If the peer is lost, another one overwrites the record: from
// then on no read allows the old one anything, and the new one begins when the last lease has
// certainly run out. How long a lease is the record says, for during an upgrade peers may differ.
//
// Its invariant: no two peers answer for one address at a time, whatever messages are late or lost
// and whatever the peers believe of each other. The test of this package plays it through.
package owner

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	"skein.dev/skein/api/member"
)

const (
	// LeaseTime is for how long a peer may answer after it began to read that it is the owner. An
	// election of the store's leader takes longer. The owner then answers nobody for a moment, which
	// costs little: it stays the owner, and who knows the way goes on.
	LeaseTime = 700 * time.Millisecond
	// RenewEvery is how often an owner reads.
	RenewEvery = LeaseTime / 4
	// FormerLeaseTime is the lease of programs that did not write theirs into the record.
	FormerLeaseTime = 2 * time.Second
)

// takeoverWait returns how long after it replaced a lost owner a peer begins to answer. Clocks may
// differ by a twentieth in speed, and between the last look at the lease and the answer that is
// sent a moment may pass.
func takeoverWait(lease time.Duration) time.Duration {
	return lease + lease/20 + 100*time.Millisecond
}

// Record is the store's record of an address: its owner, and the revision of the record. The zero
// value stands for none.
type Record struct {
	Peer     member.Name
	Revision int64
	// Lease is the longest of its owner and of those that were overwritten since the address was last
	// given back: one of them may still answer. Zero means [FormerLeaseTime].
	Lease time.Duration
}

// Op is a change of one record, to be made only if it has this revision still; 0: if there is none.
type Op struct {
	Address  netip.Addr
	Revision int64
	// Release deletes the record; else it is to name this peer.
	Release bool
	// Lease is that of the new record.
	Lease time.Duration
}

// Facts are what a plan depends on.
type Facts struct {
	// Records are those of the store, as new as the last change that this peer has made.
	Records map[netip.Addr]Record
	// Want has the peer that should answer for an address; nobody needs those that it lacks.
	Want map[netip.Addr]member.Name
	// Present are the peers that can give an address back by themselves.
	Present []member.Name
}

// holding is an address that is recorded as this peer's.
type holding struct {
	revision    int64     // of the record
	from, until time.Time // when this peer may answer
	released    bool      // it never answers again under this record, for its deletion may be under way
}

// Machine is one peer's part. It is not safe for concurrent use.
type Machine struct {
	self member.Name
	held map[netip.Addr]*holding
}

// New returns the machine of a peer that has just started.
func New(self member.Name) *Machine {
	return &Machine{self: self, held: map[netip.Addr]*holding{}}
}

// Plan returns the changes to make now.
func (m *Machine) Plan(f Facts, now time.Time) []Op {
	all := maps.Clone(f.Want)
	if all == nil {
		all = map[netip.Addr]member.Name{}
	}
	for a := range f.Records {
		if _, ok := all[a]; !ok { // its owner gives it up; if that is lost, somebody has to
			all[a] = ""
		}
	}
	for a, h := range m.held {
		if f.Records[a].Revision != h.revision {
			delete(m.held, a) // another peer has it
		}
	}
	var out []Op
	for _, a := range slices.SortedFunc(maps.Keys(all), netip.Addr.Compare) {
		if op, ok := m.planAddress(a, all[a], f, now); ok {
			out = append(out, op)
		}
	}
	return out
}

func (m *Machine) planAddress(a netip.Addr, want member.Name, f Facts, now time.Time) (Op, bool) {
	r, h := f.Records[a], m.held[a]
	op := Op{Address: a, Revision: r.Revision, Lease: LeaseTime}
	if r.Revision != 0 {
		op.Lease = max(LeaseTime, cmp.Or(r.Lease, FormerLeaseTime))
	}
	switch {
	case r.Peer == m.self && h == nil:
		return op, true // of an earlier life of this peer, or written by a request that seemed to fail
	case r.Peer == m.self:
		if !h.released && (want == m.self || now.Before(h.from)) { // before from the last owner may still answer
			return op, false
		}
		h.released, op.Release = true, true
		return op, true
	case r.Peer == "":
		return op, want == m.self
	case slices.Contains(f.Present, r.Peer):
		return op, false // it gives the address back
	}
	return op, cmp.Or(want, Choose(a, f.Present)) == m.self
}

// Took takes in that the record of an address names this peer since the revision, by an Op for
// which the proposal began at asked and ended at now.
func (m *Machine) Took(op Op, revision int64, asked, now time.Time) {
	h := &holding{revision: revision, from: asked, until: asked.Add(LeaseTime)}
	if op.Revision != 0 {
		h.from = now.Add(takeoverWait(op.Lease))
	}
	m.held[op.Address] = h
}

// Renew takes in the records that a linearizable read has shown, which began at asked.
func (m *Machine) Renew(records map[netip.Addr]Record, asked time.Time) {
	for a, h := range m.held {
		if r, until := records[a], asked.Add(LeaseTime); r.Peer == m.self && r.Revision == h.revision && until.After(h.until) {
			h.until = until
		}
	}
}

// MayAnswer reports whether this peer may answer for the address at now. Both of the machine's
// clocks must say so: the monotonic one stands still while the machine sleeps.
func (m *Machine) MayAnswer(a netip.Addr, now time.Time) bool {
	h := m.held[a]
	return h != nil && !h.released && !now.Before(h.from) && now.Before(h.until) && now.Round(0).Before(h.until.Round(0))
}

// End returns the changes by which this peer gives back what it has, because it stops. What the
// last owner may still answer for stays: the next one has to wait, too.
func (m *Machine) End(now time.Time) (out []Op) {
	for a, h := range m.held {
		if !now.Before(h.from) {
			h.released = true
			out = append(out, Op{Address: a, Revision: h.revision, Release: true})
		}
	}
	return out
}

// Held returns the addresses that are recorded as this peer's, sorted.
func (m *Machine) Held() []netip.Addr {
	return slices.SortedFunc(maps.Keys(m.held), netip.Addr.Compare)
}
