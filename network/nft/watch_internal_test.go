package nft

import (
	"errors"
	"net/netip"
	"testing"

	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/nstest"
)

// change sets a service on each port.
func change(ports ...uint16) (ch lb.Change) {
	for _, port := range ports {
		ch.Set = append(ch.Set, lb.Service{Front: lb.Front{Addr: netip.MustParseAddr("10.96.0.7"), Protocol: lb.TCP, Port: port}})
	}
	return ch
}

// removeTables does so as another program would.
func removeTables(t *testing.T, of *Table) {
	t.Helper()
	if err := (&Table{cfg: of.cfg}).Clean(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func TestAChangeRightAfterAFlushTellsOfTheLoss(t *testing.T) {
	for _, ch := range []lb.Change{change(81), change(81, 82)} {
		table := &Table{cfg: Config{NetNS: nstest.New(t).Path}}
		if err := table.Apply(t.Context(), change(80)); err != nil {
			t.Fatal(err)
		}
		removeTables(t, table)
		if err := table.Apply(t.Context(), ch); !errors.Is(err, errFrontsLost) {
			t.Errorf("%d services: got %v, want %v", len(ch.Set), err, errFrontsLost)
		}
		if err := table.Apply(t.Context(), change(80, 81, 82)); err != nil {
			t.Errorf("writing all again: %v", err)
		}
	}
}

// The watch may have missed the table a moment before the first Apply made it.
func TestOnlyATableThatWasWrittenAndIsGoneIsLost(t *testing.T) {
	table := &Table{cfg: Config{NetNS: nstest.New(t).Path}}
	before := table.lacksTable()
	if err := table.Apply(t.Context(), change(80)); err != nil {
		t.Fatal(err)
	}
	written := table.lacksTable()
	removeTables(t, table)
	if removed := table.lacksTable(); before || written || !removed {
		t.Errorf("lost before the first change: %t, after it: %t, after the removal: %t", before, written, removed)
	}
}
