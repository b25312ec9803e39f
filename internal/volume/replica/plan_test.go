package replica_test

import (
	"reflect"
	"testing"
	"time"

	"skein.dev/skein/internal/volume/replica"
)

func TestPlan(t *testing.T) {
	type (
		record  = replica.Record
		cluster = replica.Cluster
		verdict = replica.Verdict
	)
	change := func(op replica.Op, machine string) verdict {
		return verdict{Change: replica.Change{Op: op, Machine: machine}}
	}
	remove := func(id replica.CopyID) verdict {
		return verdict{Change: replica.Change{Op: replica.OpRemove, Copy: id}}
	}
	loseNode2 := func(d time.Duration) func(*record, *cluster) {
		return func(_ *record, c *cluster) { c.Machines[1].Up, c.Behind[2] = false, d }
	}
	move := func(r *record, _ *cluster) { r.Copies[1].MoveTo = "node3" }
	empty := func(r *record, _ *cluster) {
		*r = record{Size: r.Size, Want: r.Want, Copies: r.Copies, LastID: r.LastID}
	}
	const current, stale, syncing = replica.Current, replica.Stale, replica.Syncing
	two := makeRecord(current, current)
	for _, c := range []struct {
		name   string
		record record
		edit   func(*record, *cluster)
		want   verdict
	}{
		{"a whole volume is left alone", two, func(*record, *cluster) {}, verdict{}},
		{"the first copy goes to the consumer", makeRecord(), empty, change(replica.OpAdd, "node1")},
		{"the second to another zone, before more room", makeRecord(replica.New), empty, change(replica.OpAdd, "node4")},
		{"the first writer waits for the files", makeRecord(current, replica.New), empty, verdict{}},
		{"but not for long", makeRecord(current, replica.New), func(r *record, c *cluster) {
			empty(r, c)
			c.Behind[2] = replica.Patience
		}, change(replica.OpAppoint, "node1")},

		{"a machine may reboot", makeRecord(current, stale), loseNode2(time.Minute), verdict{}},
		{"a lost copy is rebuilt", makeRecord(current, stale), loseNode2(time.Hour), change(replica.OpAdd, "node4")},
		{"and kept until that is done", makeRecord(current, stale, syncing), loseNode2(time.Hour), verdict{}},
		{"and then removed", makeRecord(current, stale, current), loseNode2(time.Hour), remove(2)},
		{"a long catch-up is not replaced", makeRecord(current, syncing), func(_ *record, c *cluster) { c.Behind[2] = time.Hour }, verdict{}},
		{"a failed replacement makes room", makeRecord(current, stale, stale), func(r *record, c *cluster) {
			r.Want, c.Machines[0].Draining, c.Behind[2], c.Behind[3] = 1, true, time.Hour, time.Hour
		}, remove(3)},
		{"a missing copy stays while it is current", two, func(r *record, _ *cluster) { r.Copies[1].Missing = true }, change(replica.OpAdd, "node4")},
		{"and then goes at once", makeRecord(current, stale), func(r *record, _ *cluster) { r.Copies[1].Missing = true }, remove(2)},
		{"the copy of a machine that left is rebuilt at once", two, func(_ *record, c *cluster) { c.Machines[1].Name = "node9" }, change(replica.OpAdd, "node4")},
		{"a surplus copy goes from the fullest zone, and not the consumer's", makeRecord(current, current, current), func(*record, *cluster) {}, remove(3)},
		{"none goes for the sake of one that is down", makeRecord(current, current, stale), loseNode2(0), verdict{}},

		{"a move adds first", two, move, change(replica.OpAdd, "node3")},
		{"waits", makeRecord(current, current, syncing), move, verdict{}},
		{"and removes last", makeRecord(current, current, current), move, remove(2)},
		{"a drain moves", two, func(_ *record, c *cluster) { c.Machines[1].Draining = true }, change(replica.OpAdd, "node4")},

		{"a writer that is up is asked to close", two, func(_ *record, c *cluster) { c.Consumer = "node2" }, change(replica.OpRelease, "")},
		{"and replaced if it does not", two, func(r *record, c *cluster) {
			c.Consumer, r.Release, c.Releasing = "node2", true, replica.Patience
		}, change(replica.OpAppoint, "node2")},
		{"but not if its pod is back", two, func(r *record, _ *cluster) { r.Release = true }, change(replica.OpRetain, "")},
		{"failover waits for nothing", two, func(_ *record, c *cluster) {
			c.Consumer, c.Machines[0].Up, c.Behind[1] = "node2", false, time.Hour
		}, change(replica.OpAppoint, "node2")},
		{"an unused volume is repaired from a current copy", makeRecord(stale, current), func(r *record, c *cluster) {
			r.Writer, r.Session, r.Serving, c.Consumer = "", "", false, ""
		}, change(replica.OpAppoint, "node2")},

		{"too few machines", makeRecord(current), func(_ *record, c *cluster) {
			c.Machines[1].Up, c.Machines[2].Free, c.Machines[3].Free = false, 1, 1
		}, verdict{Reason: replica.TooFewMachines, Message: "only 1 of 2 copies have a place (machines: 4, down: 1, " +
			"short of disk space: 2, with a copy already: 1): add a machine with 1024 MiB free, or ask for fewer copies"}},
		{"a move without room", two, func(r *record, c *cluster) { move(r, c); c.Machines[2].Free = 1 }, verdict{
			Reason:  replica.CannotMove,
			Message: "the copy on node2 stays, because node3 is short of disk space: change that, or move it to another machine",
		}},
		{"a move that would leave too few", makeRecord(current, current, current), func(r *record, c *cluster) {
			r.Want, r.Copies[1].MoveTo, c.Machines[3].Up = 3, "node3", false
		}, verdict{
			Reason:  replica.CannotMove,
			Message: "the copy on node2 stays, because the volume needs it to have 3: add a machine, or ask for fewer copies",
		}},
		{"a stale copy is no way out", makeRecord(stale, current), loseNode2(time.Hour), verdict{
			Reason: replica.NoCurrentCopy, Message: "no machine with a current copy is up: bring back node2",
		}},
		{"nor after a wipe", makeRecord(stale, current), func(r *record, _ *cluster) { r.Copies[1].Missing = true }, verdict{
			Reason:  replica.DataMissing,
			Message: "every current copy is missing from its disk: bring back the disk of node2, or restore a backup",
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			around := cluster{Consumer: "node1", Behind: map[replica.CopyID]time.Duration{}, Machines: []replica.Machine{
				{Name: "node1", Zone: "a", Up: true, Free: 2 << 30},
				{Name: "node2", Zone: "b", Up: true, Free: 2 << 30},
				{Name: "node3", Zone: "a", Up: true, Free: 9 << 30},
				{Name: "node4", Zone: "c", Up: true, Free: 3 << 30},
			}}
			r := edit(c.record, func(r *record) { c.edit(r, &around) })
			if got := replica.Plan(r, around); !reflect.DeepEqual(got, c.want) {
				t.Errorf("got %+v, want %+v", got, c.want)
			}
		})
	}
}
