package owner_test

import (
	"maps"
	"net/netip"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"skein.dev/skein/api/member"
	"skein.dev/skein/proxy/owner"
)

var address = netip.MustParseAddr("192.0.2.7")

// world is a mesh of three peers and one address. All that the store does is one step; everything
// else may take any time, come late or never.
type world struct {
	now     time.Duration  // true time
	history []owner.Record // of the address, by the store's revision
	peers   map[member.Name]*peer
	reads   []read
	writes  []write
}

type peer struct {
	*owner.Machine

	life    int
	speed   float64 // of its clock
	replica int     // how much of the history it has
	busy    bool    // it waits for a write
	former  bool    // it has the program with the longer lease
}

type read struct {
	by     member.Name
	life   int
	asked  time.Time
	record owner.Record
}

type write struct {
	by       member.Name
	life     int
	asked    time.Time
	op       owner.Op
	done     bool
	revision int64 // 0: it was refused
}

var names = []member.Name{"a", "b", "c"}

func newWorld(t *rapid.T) *world {
	w := &world{history: make([]owner.Record, 1), peers: map[member.Name]*peer{}}
	for _, n := range names {
		w.peers[n] = &peer{Machine: owner.New(n), speed: rapid.Float64Range(0.98, 1.02).Draw(t, "speed")}
	}
	w.peers["c"].former = rapid.Bool().Draw(t, "during an upgrade")
	return w
}

func (w *world) clock(n member.Name) time.Time {
	return time.Unix(1e9, 0).Add(time.Duration(float64(w.now) * w.peers[n].speed))
}

// pass lets time go by, and fails if two peers answer at any moment.
func (w *world) pass(t *rapid.T, d time.Duration) (answered bool) {
	for ; d > 0; d -= 10 * time.Millisecond {
		w.now += 10 * time.Millisecond
		answered = w.check(t) || answered
	}
	return answered
}

func (w *world) check(t *rapid.T) bool {
	var all []member.Name
	for _, n := range names {
		if w.peers[n].MayAnswer(address, w.clock(n)) {
			all = append(all, n)
		}
	}
	if len(all) > 1 {
		t.Fatalf("%v answer at %v; the record is %+v", all, w.now, w.history[len(w.history)-1])
	}
	return len(all) == 1
}

// plan has a peer decide by what it has of the store, with any opinion about who should answer and
// who is there.
func (w *world) plan(n, want member.Name, present []member.Name) {
	p := w.peers[n]
	if p.busy {
		return
	}
	facts := owner.Facts{Records: map[netip.Addr]owner.Record{}, Want: map[netip.Addr]member.Name{}, Present: present}
	if r := w.history[p.replica]; r.Peer != "" {
		facts.Records[address] = r
	}
	if want != "" {
		facts.Want[address] = want
	}
	for _, op := range p.Plan(facts, w.clock(n)) {
		if p.former {
			op.Lease = owner.FormerLeaseTime
		}
		w.writes, p.busy = append(w.writes, write{by: n, life: p.life, asked: w.clock(n), op: op}), true
	}
}

// commit has the store take a write, or refuse it.
func (w *world) commit(i int) {
	o := &w.writes[i]
	last := w.history[len(w.history)-1]
	if o.done = true; last.Revision != o.op.Revision {
		return
	}
	o.revision = int64(len(w.history))
	next := owner.Record{Peer: o.by, Revision: o.revision, Lease: o.op.Lease}
	if w.peers[o.by].former {
		next.Lease = 0
	}
	if o.op.Release {
		next = owner.Record{}
	}
	w.history = append(w.history, next)
}

// deliver tells a peer what became of its write; lost: it hears that nobody knows.
func (w *world) deliver(i int, lost bool) {
	o := w.writes[i]
	p := w.peers[o.by]
	if !o.done && !lost {
		w.commit(i)
		o = w.writes[i]
	}
	if o.done {
		w.writes = slices.Delete(w.writes, i, i+1)
	}
	if p.life != o.life {
		return
	}
	p.busy = false
	if !lost && o.revision != 0 {
		p.replica = max(p.replica, int(o.revision))
		if !o.op.Release {
			p.Took(o.op, o.revision, o.asked, w.clock(o.by))
		}
	}
}

// act has a peer with the newest records take the address or give it back, without a pause.
func (w *world) act(n member.Name, take bool) {
	p, want := w.peers[n], member.Name("")
	if take {
		want = n
	}
	p.replica = len(w.history) - 1
	w.plan(n, want, []member.Name{n})
	if i := len(w.writes) - 1; i >= 0 && w.writes[i].by == n && p.busy {
		w.deliver(i, false)
	}
}

func (w *world) restart(n member.Name) {
	p := w.peers[n]
	p.Machine, p.life, p.busy = owner.New(n), p.life+1, false
}

func (w *world) renewLease(n member.Name) {
	w.reads = append(w.reads, read{by: n, life: w.peers[n].life, asked: w.clock(n)})
}

func (w *world) answerRead(i int) {
	r := w.reads[i]
	w.reads = slices.Delete(w.reads, i, i+1)
	if p := w.peers[r.by]; p.life == r.life {
		if p.former {
			r.asked = r.asked.Add(owner.FormerLeaseTime - owner.LeaseTime)
		}
		p.Renew(map[netip.Addr]owner.Record{address: r.record}, r.asked)
	}
}

func TestTwoPeersNeverAnswerForOneAddress(t *testing.T) {
	answered, moved := 0, 0
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t)
		who := func() member.Name { return rapid.SampledFrom(names).Draw(t, "peer") }
		one := func(n int, do func(int)) {
			if n > 0 {
				do(rapid.IntRange(0, n-1).Draw(t, "which"))
			}
		}
		steps := map[string]func(){
			"a moment": func() { w.pass(t, time.Duration(rapid.IntRange(1, 20).Draw(t, "moment"))*10*time.Millisecond) },
			"a while": func() {
				if w.pass(t, time.Duration(rapid.IntRange(1, 90).Draw(t, "while"))*10*time.Millisecond) {
					answered++
				}
			},
			"plan": func() {
				w.plan(who(), rapid.SampledFrom([]member.Name{"", "a", "b", "c"}).Draw(t, "want"), rapid.SliceOfDistinct(rapid.SampledFrom(names), rapid.ID).Draw(t, "present"))
			},
			"catch up": func() { p := w.peers[who()]; p.replica = len(w.history) - 1 },
			"commit": func() {
				one(len(w.writes), func(i int) {
					if !w.writes[i].done {
						w.commit(i)
					}
				})
			},
			"hear":    func() { one(len(w.writes), func(i int) { w.deliver(i, false) }) },
			"lose":    func() { one(len(w.writes), func(i int) { w.deliver(i, true) }) },
			"restart": func() { w.restart(who()) },
			"ask":     func() { w.renewLease(who()) },
			"read": func() {
				one(len(w.reads), func(i int) { w.reads[i].record = w.history[len(w.history)-1] })
			},
			"answer": func() { one(len(w.reads), w.answerRead) },
			"renew all": func() { // as it is most of the time
				for _, n := range names {
					w.reads = append(w.reads, read{by: n, life: w.peers[n].life, asked: w.clock(n), record: w.history[len(w.history)-1]})
					w.answerRead(len(w.reads) - 1)
				}
			},
			// A peer that is sure, and meets no trouble.
			"take":      func() { w.act(who(), true) },
			"give back": func() { w.act(who(), false) },
		}
		all := slices.Sorted(maps.Keys(steps))
		for range 200 {
			before := w.history[len(w.history)-1]
			steps[rapid.SampledFrom(all).Draw(t, "step")]()
			w.check(t)
			if after := w.history[len(w.history)-1]; before.Peer != "" && after.Peer != "" && before.Peer != after.Peer {
				moved++
			}
		}
	})
	if answered == 0 || moved == 0 {
		t.Errorf("a peer answered %d times, addresses moved %d times: nothing was tested", answered, moved)
	}
}

func TestTheLongerLeaseOfAnOlderProgramIsWaitedFor(t *testing.T) {
	for rule, tt := range map[string]struct {
		lease      time.Duration
		successors int
		want       bool
	}{
		"not if the record names a short one":    {lease: owner.LeaseTime, successors: 1, want: true},
		"if the record names none":               {successors: 1},
		"also by the successor of its successor": {successors: 2},
	} {
		t.Run(rule, func(t *testing.T) {
			now, r := time.Now(), owner.Record{Peer: "lost", Revision: 1, Lease: tt.lease}
			var m *owner.Machine
			for _, n := range names[:tt.successors] {
				m = owner.New(n)
				op := m.Plan(owner.Facts{Records: map[netip.Addr]owner.Record{address: r}, Want: map[netip.Addr]member.Name{address: n}}, now)[0]
				r = owner.Record{Peer: n, Revision: r.Revision + 1, Lease: op.Lease}
				m.Took(op, r.Revision, now, now)
			}
			answersAfter := func(d time.Duration) bool {
				m.Renew(map[netip.Addr]owner.Record{address: r}, now.Add(d))
				return m.MayAnswer(address, now.Add(d))
			}
			if early, late := answersAfter(owner.FormerLeaseTime), answersAfter(2200*time.Millisecond); early != tt.want || !late {
				t.Errorf("answers after 2 s: %t, after 2.2 s: %t; want %t, true", early, late, tt.want)
			}
		})
	}
}
