package recovery

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"skein.dev/skein/api/status"
	"skein.dev/skein/identity"
)

func TestARecoveryWaitsForAPeerThatMayBeRecovering(t *testing.T) {
	m := &status.Mesh{Peers: []status.Peer{
		{Name: "here", Health: "Alive", Answers: true},
		{Name: "off", Health: "Dead"},
		{Name: "restarts", Health: "Restarting"},
		{Name: "worker", Health: "Alive", Worker: true},
	}}
	rivals := listRivals(m)
	if !slices.Equal(rivals, []string{"restarts"}) {
		t.Fatalf("got the rivals %v", rivals)
	}
	recovered := errors.New("recovered elsewhere")
	for rule, c := range map[string]struct {
		rivals      []string
		recoversIn  time.Duration
		want        error
		least, most time.Duration
	}{
		"without a rival it does not wait":   {nil, time.Second, nil, 0, 0},
		"a rival that has recovered ends it": {rivals, 5 * time.Second, recovered, 5 * time.Second, 6 * time.Second},
		"one that stays away is lost":        {rivals, time.Hour, nil, rivalWithin, rivalWithin + rivalCheck},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			_, err := awaitRivals(t.Context(), func(context.Context) (*Recovery, []string, error) {
				if time.Since(start) >= c.recoversIn {
					return nil, nil, recovered
				}
				return &Recovery{}, c.rivals, nil
			}, func(string) {})
			if took := time.Since(start); !errors.Is(err, c.want) || took < c.least || took > c.most {
				t.Errorf("%s: got %v after %v", rule, err, took)
			}
		})
	}
}

func TestOnlyTwoRecoveriesOfOneClusterAreSiblings(t *testing.T) {
	first := identity.Cluster{ID: "id", Incarnation: "first"}
	left, right := first.Recovered(), first.Recovered()
	for rule, c := range map[string]struct {
		other identity.Cluster
		want  bool
	}{
		"another recovery":         {right, true},
		"what has become of that":  {right.Recovered(), true},
		"itself":                   {left, false},
		"what it was":              {first, false},
		"what has become of it":    {left.Recovered(), false},
		"one made of a backup":     {first.Restored(), false},
		"and recovered after that": {first.Restored().Recovered(), false},
	} {
		if areSiblings(left, c.other) != c.want || areSiblings(c.other, left) != c.want {
			t.Errorf("%s: want %t", rule, c.want)
		}
	}
}
