package store_test

import (
	"errors"
	"testing"

	"skein.dev/skein/api/store"
)

func TestOutageNamesWhoCausesIt(t *testing.T) {
	for rule, c := range map[string]struct {
		outage store.Outage
		want   string
	}{
		"lost voters are named": {
			store.Outage{Voters: 3, Unreachable: []string{"node1", "node3"}},
			"no quorum: node1 and node3 do not answer (2 of 3 voters are needed)",
		},
		"the only voter is called so": {
			store.Outage{Voters: 1, Unreachable: []string{"node1"}},
			"no quorum: node1 does not answer, the only voter",
		},
		"a full disk is called a full disk": {
			store.Outage{Voters: 1, DiskFull: []string{"node4"}},
			"the disk of node4 is full",
		},
		"two causes are both told": {
			store.Outage{Voters: 3, Unreachable: []string{"node1"}, DiskFull: []string{"node2"}},
			"no quorum: node1 does not answer, and the disk of node2 is full (2 of 3 voters are needed)",
		},
		"one that joins behind a closed port has heard of no voter": {
			store.Outage{},
			"no quorum: no voter has reached this peer yet",
		},
		"a majority that answers is about to elect": {
			store.Outage{Voters: 3, Unreachable: []string{"node1"}},
			"no quorum: the voters have not elected a leader yet",
		},
	} {
		t.Run(rule, func(t *testing.T) {
			c.outage.Kind = store.ErrNoQuorum
			if got := c.outage.Error(); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
			if !errors.Is(&c.outage, store.ErrNoQuorum) {
				t.Error("its kind is lost")
			}
		})
	}
}
