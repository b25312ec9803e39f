package replica_test

import (
	"reflect"
	"testing"

	"skein.dev/skein/internal/volume/replica"
)

// The simulation holds Decide to safety and to recovery. These are its promises of speed.
func TestDecide(t *testing.T) {
	const current, stale = replica.Current, replica.Stale
	crashed := edit(makeRecord(current, current), func(r *replica.Record) { r.Serving = false })
	clean := edit(crashed, func(r *replica.Record) { r.Dirty = false })
	syncing := edit(makeRecord(current, replica.Syncing), func(r *replica.Record) { r.Copies[1].Attempt = 1 })
	open := func(keep ...replica.CopyID) replica.Effects {
		return replica.Effects{Change: replica.Change{Op: replica.OpOpen, Keep: keep}}
	}
	step := func(a replica.Action, copies ...replica.Copy) replica.Effects {
		return replica.Effects{Steps: []replica.Step{{Action: a, Copies: copies}}}
	}
	for _, c := range []struct {
		name          string
		record        replica.Record
		local, remote replica.LinkState
		tracked       bool
		avoid         []replica.CopyID
		want          replica.Effects
	}{
		{name: "failover waits only for the local copy", record: crashed, local: replica.Fenced, remote: replica.Fencing, want: open(1)},
		{name: "and takes another if that fails", record: crashed, local: replica.Failed, remote: replica.Fenced, avoid: []replica.CopyID{1}, want: open(2)},
		{name: "or is full", record: crashed, local: replica.Full, remote: replica.Fenced, want: open(2)},
		{name: "a full copy does not replace one that is down", record: crashed, local: replica.Full, remote: replica.Failed, avoid: []replica.CopyID{1, 2}},
		{name: "but is asked again", record: crashed, local: replica.Full, remote: replica.Failed, avoid: []replica.CopyID{2}, want: replica.Effects{
			Steps: []replica.Step{{Action: replica.Fence, Copies: crashed.Copies[:1], Epoch: 5}},
		}},
		{name: "and kept if all are full", record: crashed, local: replica.Full, remote: replica.Full, want: open(1)},
		{name: "a clean volume waits for all copies", record: clean, local: replica.Fenced, remote: replica.Fencing},
		{name: "and keeps them", record: clean, local: replica.Fenced, remote: replica.Fenced, want: open(1, 2)},
		{name: "but not one that is down", record: clean, local: replica.Fenced, remote: replica.Fencing, avoid: []replica.CopyID{2}, want: open(1)},
		{name: "a whole volume needs nothing", record: makeRecord(current, current), local: replica.Equal, remote: replica.Equal},
		{name: "retries are paced", record: makeRecord(current, stale), local: replica.Equal, remote: replica.Dropped, avoid: []replica.CopyID{2}},
		{name: "only tracked changes are copied", record: syncing, local: replica.Equal, remote: replica.Dropped, tracked: true, want: step(replica.CopyChanged, syncing.Copies[1])},
		{name: "else everything", record: syncing, local: replica.Equal, remote: replica.Dropped, want: step(replica.CopyWhole, syncing.Copies[1])},
		{name: "copies that fail together stay current", record: makeRecord(current, current), local: replica.Failed, remote: replica.Failed, want: step(replica.Stop)},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := &replica.Session{ID: "s", Epoch: 5, Phase: replica.Starting, Links: []replica.Link{
				{Copy: 1, State: c.local}, {Copy: 2, State: c.remote, Tracked: c.tracked},
			}}
			if c.record.Serving {
				s.Phase = replica.Serving
			}
			got := replica.Decide(replica.Snapshot{Machine: "node1", Record: c.record, Files: []replica.File{{Copy: 1, Stamp: "stamp"}}, Session: s, Avoid: c.avoid})
			if !reflect.DeepEqual(got, c.want) {
				t.Errorf("got %+v, want %+v", got, c.want)
			}
		})
	}
}
