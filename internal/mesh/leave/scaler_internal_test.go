package leave

import (
	"fmt"
	"strings"
	"testing"

	"skein.dev/skein/api/status"
)

func TestTheAutoscalerNeverTakesWhatTheQuorumNeeds(t *testing.T) {
	// A letter for each of the peers a, b, ...: voter, non-voter, worker; in lower case it is dead.
	for _, row := range []struct{ peers, goes, want string }{
		{"VW", "b", "<nil>"},
		{"VVVN", "b", "<nil>"},
		{"VVVv", "d", "<nil>"},
		{"VVVNn", "b", "<nil>"},
		{"VVVW", "b", "needs 3 other healthy"},
		{"VVVn", "b", "needs 3 other healthy"},
		{"VVVVv", "b", "the voter e is not healthy"},
		{"VVVVV", "a", "the autoscaler itself"},
	} {
		m := &status.Mesh{Quorum: true, Answered: "a"}
		for i, letter := range row.peers {
			p := status.Peer{Name: string(rune('a' + i)), Health: "Dead", Raft: map[rune]string{'v': "voter", 'n': "non-voter", 'w': "none"}[letter|' '], Worker: letter == 'W'}
			if letter < 'a' {
				p.Health, p.Answers = "Alive", !p.Worker
			}
			m.Peers = append(m.Peers, p)
		}
		if got := fmt.Sprint(checkRemoval(m, row.goes)); !strings.Contains(got, row.want) {
			t.Errorf("%s without %s: got %s, want %s", row.peers, row.goes, got, row.want)
		}
	}
}

func TestTheAutoscalerKeepsAMachineWhosePodsRunWithoutItsDaemon(t *testing.T) {
	for _, health := range []string{"Stopped", "Restarting"} {
		m := &status.Mesh{Quorum: true, Peers: []status.Peer{{Name: "w", Worker: true, Health: health}}}
		if checkRemoval(m, "w") == nil {
			t.Errorf("a worker that is %s may go", health)
		}
	}
}
