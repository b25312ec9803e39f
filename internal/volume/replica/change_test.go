package replica_test

import (
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"skein.dev/skein/internal/volume/replica"
)

var (
	user   = replica.Actor{Role: replica.User}
	leader = replica.Actor{Role: replica.Leader}
)

func agentOf(machine string) replica.Actor {
	return replica.Actor{Role: replica.Agent, Machine: machine}
}

// makeRecord returns a volume that wants two copies and that node1 serves. Copy n is on node n.
func makeRecord(states ...replica.State) replica.Record {
	r := replica.Record{Size: 1 << 30, Want: 2, Writer: "node1", Epoch: 5, Session: "s", Serving: true, Dirty: true}
	for i, s := range states {
		r.LastID++
		c := replica.Copy{ID: r.LastID, Machine: "node" + strconv.Itoa(i+1), State: s}
		if s != replica.New {
			c.Stamp = "stamp"
		}
		r.Copies = append(r.Copies, c)
	}
	return r
}

func edit(r replica.Record, do func(*replica.Record)) replica.Record {
	r.Copies = slices.Clone(r.Copies)
	do(&r)
	return r
}

func TestEachChangeIsOnlyForItsActor(t *testing.T) {
	serving := edit(makeRecord(replica.Current, replica.Current, replica.Stale, replica.Syncing), func(r *replica.Record) { r.Want = 3 })
	claimed := edit(makeRecord(replica.Current, replica.Current), func(r *replica.Record) { r.Serving = false })
	missing := edit(serving, func(r *replica.Record) { r.Copies[1].Missing = true })
	writer, holder := agentOf("node1"), agentOf("node2")
	for _, c := range []struct {
		before replica.Record
		change replica.Change
		by     replica.Actor
	}{
		{serving, replica.Change{Op: replica.OpWant, Want: 1}, user},
		{serving, replica.Change{Op: replica.OpMove, Copy: 2, Machine: "node9"}, user},
		{serving, replica.Change{Op: replica.OpAdd, Machine: "node9"}, leader},
		{serving, replica.Change{Op: replica.OpRemove, Copy: 2}, leader},
		{serving, replica.Change{Op: replica.OpAppoint, Machine: "node2"}, leader},
		{serving, replica.Change{Op: replica.OpAppoint, Machine: "node1"}, leader},
		{serving, replica.Change{Op: replica.OpRelease}, leader},
		{edit(serving, func(r *replica.Record) { r.Release = true }), replica.Change{Op: replica.OpRetain}, leader},
		{makeRecord(replica.Current, replica.New), replica.Change{Op: replica.OpCreated, Copy: 2, Stamp: "x"}, holder},
		{serving, replica.Change{Op: replica.OpMissing, Copy: 2}, holder},
		{missing, replica.Change{Op: replica.OpFound, Copy: 2}, holder},
		{serving, replica.Change{Op: replica.OpClaim, Session: "t"}, writer},
		{claimed, replica.Change{Op: replica.OpOpen, Keep: []replica.CopyID{2}}, writer},
		{serving, replica.Change{Op: replica.OpStale, Copy: 2}, writer},
		{serving, replica.Change{Op: replica.OpSync, Copy: 3}, writer},
		{serving, replica.Change{Op: replica.OpCurrent, Copy: 4}, writer},
		{serving, replica.Change{Op: replica.OpClose}, writer},
	} {
		t.Run(string(c.change.Op), func(t *testing.T) {
			kept := edit(c.before, func(*replica.Record) {})
			after, err := c.before.Apply(c.by, c.change)
			if err != nil || !reflect.DeepEqual(kept, c.before) {
				t.Fatalf("got %v, and the record that was given is now %+v", err, c.before)
			}
			for _, by := range []replica.Actor{user, leader, writer, holder, agentOf("node3"), agentOf("node4"), agentOf(""), {}} {
				if err := replica.ValidateUpdate(c.before, after, by); (err == nil) != (by == c.by) {
					t.Errorf("by %+v: got %v", by, err)
				}
			}
		})
	}
}

func TestChangesThatCouldLoseDataAreRefused(t *testing.T) {
	one, two := makeRecord(replica.Current, replica.Stale), makeRecord(replica.Current, replica.Current)
	claim := func(r *replica.Record) { r.Serving = false }
	lose := func(r *replica.Record) { r.Copies[0].Missing = true }
	open := func(keep ...replica.CopyID) replica.Change { return replica.Change{Op: replica.OpOpen, Keep: keep} }
	writer := agentOf("node1")
	for _, c := range []struct {
		name   string
		before replica.Record
		by     replica.Actor
		change replica.Change
		want   string
	}{
		{"the last current copy goes stale", one, writer, replica.Change{Op: replica.OpStale, Copy: 1}, "no current copy"},
		{"it is removed", one, leader, replica.Change{Op: replica.OpRemove, Copy: 1}, "no current copy"},
		{"it is removed while missing", edit(one, lose), leader, replica.Change{Op: replica.OpRemove, Copy: 1}, "no current copy"},
		{"only a missing one is left", edit(two, lose), writer, replica.Change{Op: replica.OpStale, Copy: 2}, "no current copy"},
		{"a writer opens with none", edit(two, claim), writer, open(), "no current copy"},
		{"with a stale one", edit(one, claim), writer, open(2), "not current"},
		{"with two after a crash", edit(two, claim), writer, open(1, 2), "keep one"},
		{"twice", two, writer, open(1), "no session is waiting"},
		{"it closes what it never opened", edit(two, claim), writer, replica.Change{Op: replica.OpClose}, "no session is serving"},
		{"a session claims twice", two, writer, replica.Change{Op: replica.OpClaim, Session: "s"}, "new session"},
		{"a copy skips its catch-up", one, writer, replica.Change{Op: replica.OpCurrent, Copy: 2}, "is Stale"},
		{"a copy gets another file", two, writer, replica.Change{Op: replica.OpCreated, Copy: 1, Stamp: "x"}, "is Current"},
		{"two copies share a machine", two, leader, replica.Change{Op: replica.OpAdd, Machine: "node2"}, "without a copy"},
		{"one moves to another's", two, user, replica.Change{Op: replica.OpMove, Copy: 1, Machine: "node2"}, "choose another"},
		{"no copy is wanted", two, user, replica.Change{Op: replica.OpWant}, "ask for 1 to 3"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if _, err := c.before.Apply(c.by, c.change); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
		})
	}
}

// By reflection, so that a new field cannot be forgotten.
func TestNoFieldChangesAlongWithALegalChange(t *testing.T) {
	before, by := makeRecord(replica.Current, replica.Stale), agentOf("node2")
	legal, err := before.Apply(by, replica.Change{Op: replica.OpMissing, Copy: 2})
	if err != nil {
		t.Fatal(err)
	}
	for _, pick := range []func(*replica.Record) any{
		func(r *replica.Record) any { return r },
		func(r *replica.Record) any { return &r.Copies[0] },
	} {
		kind := reflect.TypeOf(pick(&legal)).Elem()
		for i := range kind.NumField() {
			after := edit(legal, func(r *replica.Record) {
				switch f := reflect.ValueOf(pick(r)).Elem().Field(i); {
				case f.CanInt():
					f.SetInt(f.Int() + 1)
				case f.CanUint():
					f.SetUint(f.Uint() + 1)
				case f.Kind() == reflect.Bool:
					f.SetBool(!f.Bool())
				case f.Kind() == reflect.String:
					f.SetString("other")
				default:
					f.SetZero()
				}
			})
			if replica.ValidateUpdate(before, after, by) == nil {
				t.Errorf("a machine changed %s.%s", kind.Name(), kind.Field(i).Name)
			}
		}
	}
}

func TestOnlyTheWriterOnRecordMayConnect(t *testing.T) {
	r := makeRecord(replica.Current, replica.Current)
	if err := r.CheckConnection("node1", 5); err != nil {
		t.Error(err)
	}
	ended := edit(r, func(r *replica.Record) { r.Session = "" })
	if r.CheckConnection("node2", 5) == nil || r.CheckConnection("node1", 6) == nil || ended.CheckConnection("node1", 5) == nil {
		t.Error("another machine, another epoch or a session that has ended may connect")
	}
}

func TestACopyOfAnAdoptedFileStartsStale(t *testing.T) {
	r, err := replica.AdoptFile(1<<30, 2, "node1", "stamp")
	if err == nil {
		r, err = r.Apply(leader, replica.Change{Op: replica.OpAdd, Machine: "node2"})
	}
	if err == nil {
		r, err = r.Apply(agentOf("node2"), replica.Change{Op: replica.OpCreated, Copy: 2, Stamp: "x"})
	}
	if err != nil || r.Copies[0].State != replica.Current || r.Copies[1].State != replica.Stale {
		t.Errorf("got %+v, %v", r, err)
	}
	if _, err := replica.AdoptFile(1<<30, 2, "node1", ""); err == nil {
		t.Error("a file without a stamp was adopted")
	}
	if _, err := replica.NewRecord(0, 2); err == nil {
		t.Error("a volume without a size was made")
	}
}

func TestASizeIsOneThatACopyCanHave(t *testing.T) {
	for size, want := range map[int64]int64{1: 4096, 4096: 4096, 1e9: 1e9 + 1536, math.MaxInt64: 0} {
		if r, err := replica.NewRecord(size, 2); r.Size != want || (err != nil) != (want == 0) {
			t.Errorf("%d bytes: got %d, %v, want %d", size, r.Size, err, want)
		}
	}
	if _, err := replica.AdoptFile(1e9, 2, "node1", "stamp"); err == nil {
		t.Error("a file was adopted that ends within a block")
	}
}
