package raftstore

import (
	"strings"
	"testing"
	"time"

	"skein.dev/skein/api/member"
)

// A voter is its name, the end of its log, and . if it hears the leader.
func TestTheVoterWithMostOfTheLogStandsForElection(t *testing.T) {
	for _, c := range []struct {
		rule, conditions string
		voters           int
		want             string
	}{
		{"two of three miss the leader", "b5 c7", 3, "b tells c"},
		{"with equal logs it is the first", "b5 c5", 3, "c tells b"},
		{"one alone is no majority", "b5", 3, ""},
		{"nor is one that the leader does not reach", "b5 c5.", 3, ""},
		{"two of five are none", "b5 c5", 5, ""},
		{"three of five are one", "b5 c6 e6", 5, "b tells c"},
		{"a single voter needs nobody", "b5", 1, ""},
	} {
		t.Run(c.rule, func(t *testing.T) {
			conditions := map[member.ServerID]Condition{}
			for f := range strings.FieldsSeq(c.conditions) {
				one := Condition{Leaderless: time.Second}
				if strings.Contains(f, ".") {
					one.Leaderless = time.Millisecond
				}
				one.LogEnd = member.LogEnd{Term: 3, Index: uint64(f[1] - '0')}
				conditions[member.ServerID(f[:1])] = one
			}
			got := ""
			if successor, teller := chooseSuccessor(conditions, 500*time.Millisecond, c.voters); successor != "" {
				got = string(teller) + " tells " + string(successor)
			}
			if got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}
