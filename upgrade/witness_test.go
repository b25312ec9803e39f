package upgrade_test

import (
	"strings"
	"testing"
	"time"

	"skein.dev/skein/api/status"
	"skein.dev/skein/upgrade"
)

// Without it each restart of one of two peers stops the mesh.
func TestAnUpgradeNeedsAWitnessThatVotes(t *testing.T) {
	for _, row := range []struct {
		witness status.Peer
		refusal string
	}{
		{status.Peer{Raft: "voter", Answers: true}, ""},
		{status.Peer{Raft: "non-voter"}, ""},
		{status.Peer{Raft: "voter"}, "does not answer"},
		{status.Peer{Raft: "voter", Answers: true, Unreached: []string{"b"}}, "cannot reach b"},
	} {
		row.witness.Name, row.witness.Witness = "pi", true
		m := &status.Mesh{Answered: "a", Quorum: true, Peers: []status.Peer{{Name: "a"}}, Witnesses: []status.Peer{row.witness}}
		m.Diagnose(time.Now())
		s := upgrade.Survey{Mesh: m, States: map[string]*upgrade.State{"a": {}}, Offers: []upgrade.Offer{{}}}
		s.Offers[0].SHA256 = "new"
		got := ""
		for _, r := range s.MakePlan().Refusals {
			if r.Peer == "pi" {
				got += r.Reason
			}
		}
		if (got == "") != (row.refusal == "") || !strings.Contains(got, row.refusal) {
			t.Errorf("%+v: %q, want %q", row.witness, got, row.refusal)
		}
	}
}
