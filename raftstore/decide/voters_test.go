package decide_test

import (
	"slices"
	"strings"
	"testing"

	"skein.dev/skein/api/member"
	"skein.dev/skein/raftstore/decide"
)

// votersOf reads a configuration: "a* b c-" is voter a who leads, voter b, non-voter c.
// Marks after the name: * leads, - non-voter, ! dead, < leaving, ~ not caught up, + a
// member that is not configured yet, ? configured but no member, ^ came back a moment ago,
// % has a slow disk, /z in zone z. w is a witness.
func votersOf(s string, most int) decide.Voters {
	v := decide.Voters{
		CaughtUp: map[member.ServerID]bool{}, Waits: map[member.ServerID]bool{}, Slow: map[member.ServerID]bool{}, Max: most,
	}
	for f := range strings.FieldsSeq(s) {
		f, zone, _ := strings.Cut(f, "/")
		id := member.ServerID(f[:1])
		if id == "w" {
			id = member.WitnessPrefix + id
		}
		has := func(mark string) bool { return strings.Contains(f[1:], mark) }
		if !has("?") {
			v.Members = append(v.Members, decide.Member{ServerID: id, Address: "at-" + string(id), Zone: zone, Dead: has("!"), Leaving: has("<")})
		}
		if !has("+") {
			v.Servers = append(v.Servers, decide.Server{ID: id, Voter: !has("-")})
		}
		if has("*") {
			v.Leader = id
		}
		v.CaughtUp[id] = !has("~") && !has("!")
		v.Waits[id], v.Slow[id] = has("^"), has("%")
	}
	return v
}

func TestVoters(t *testing.T) {
	for _, c := range []struct {
		rule, state, want string
		most              int
	}{
		{rule: "a single peer changes nothing", state: "a*"},
		{rule: "a new peer begins as non-voter", state: "a* b+", want: "add as non-voter b"},
		{rule: "a dead peer is not added", state: "a* b+!"},
		{rule: "two peers keep one voter", state: "a* b-"},
		{rule: "with three peers a second one votes", state: "a* b- c-", want: "promote to voter b"},
		{rule: "and then the third", state: "a* b c-", want: "promote to voter c"},
		{rule: "no second voter while the third lags", state: "a* b- c-~"},
		{rule: "on the way to three a lagging peer is waited for", state: "a* b c-~"},
		{rule: "a fourth peer is a spare", state: "a* b c d-"},
		{rule: "five voters if wanted", state: "a* b c d- e-", most: 5, want: "promote to voter d"},
		{rule: "four voters are no better than three", state: "a* b c d-", most: 5},
		{rule: "a dead voter keeps its place without a spare", state: "a* b c!"},
		{rule: "a dead voter makes room for a spare", state: "a* b c! d-", want: "demote to non-voter c"},
		{rule: "which then takes its place", state: "a* b c-! d-", want: "promote to voter d"},
		{rule: "a dead voter that was given up is removed first", state: "a* b c!< d-", want: "remove c"},
		{rule: "of two dead voters one makes room for one spare", state: "a* b! c! d e f-", most: 5, want: "demote to non-voter c"},
		{rule: "a lagging spare replaces nobody", state: "a* b c! d-~"},
		{rule: "zones without a voter come first", state: "a*/x b-/x c-/y d-/z", want: "promote to voter c"},
		{rule: "of four voters one in the doubled zone goes", state: "a*/x b/x c/y d/z", want: "demote to non-voter b"},
		{rule: "a leaving voter is replaced first", state: "a* b c< d-", want: "promote to voter d"},
		{rule: "then removed", state: "a* b c< d", want: "remove c"},
		{rule: "and removed also without a spare", state: "a* b c<", want: "remove c"},
		{rule: "of two remaining peers one votes", state: "a* b", want: "demote to non-voter b"},
		{rule: "a leaving non-voter is removed", state: "a* b-<", want: "remove b"},
		{rule: "a dead peer that was given up is removed", state: "a* b c<!", want: "remove c"},
		{rule: "a leaving leader hands over", state: "a*< b c", want: "transfer leadership b"},
		{rule: "but not to a lagging voter", state: "a*< b~ c", want: "transfer leadership c"},
		{rule: "a leaving only voter promotes another", state: "a*< b-", want: "promote to voter b"},
		{rule: "and hands over then", state: "a*< b", want: "transfer leadership b"},
		{rule: "the last peer stays", state: "a*<"},
		{rule: "the dead are demoted before the leaving are removed", state: "a* b! c<", want: "demote to non-voter b"},
		{rule: "a voter without a record stays", state: "a* b c?"},
		{rule: "and is not replaced", state: "a* b c? d-"},
		{rule: "five of five peers vote if nobody says otherwise", state: "a* b c d- e-", most: -1, want: "promote to voter d"},
		{rule: "one of five voters is dead: no other number is better", state: "a* b c d e!", most: 5},
		{rule: "of two dead voters of five one goes", state: "a* b c d! e!", most: 5, want: "demote to non-voter d"},
		{rule: "and then the other: three remain and may lose one more", state: "a* b c d-! e!", most: 5, want: "demote to non-voter e"},
		{rule: "a peer that has just come back gets no vote", state: "a* b c! d-^"},
		{rule: "also while the mesh grows", state: "a* b- c-^"},
		{rule: "but keeps the one it has", state: "a* b c^ d-"},
		{rule: "a voter with a slow disk gives way", state: "a* b% c d-", want: "promote to voter d"},
		{rule: "which makes it one too many", state: "a* b% c d", want: "demote to non-voter b"},
		{rule: "not to another slow one", state: "a* b% c d-%"},
		{rule: "a slow disk is better than none", state: "a* b! c d-%", want: "demote to non-voter b"},
		{rule: "a leader with a slow disk hands over", state: "a*% b% c", want: "transfer leadership c"},
		{rule: "but not to one that is slow, too", state: "a*% b% c%"},
		{rule: "a voter in a doubled zone gives way to a new zone", state: "a*/x b/x c/y d-/z", want: "promote to voter d"},
		{rule: "a witness makes two peers three voters", state: "a* b- w-", want: "promote to voter b"},
		{rule: "a witness is of no use to one peer", state: "a* w-"},
		{rule: "a witness does not wait for a peer that lags", state: "a* b-~ w-"},
		{rule: "a full peer votes before a witness, even a slow one", state: "a* b c-% w/z", want: "promote to voter c"},
		{rule: "a witness is the spare of three", state: "a* b c! w-", want: "demote to non-voter c"},
		{rule: "a witness gives its vote back when one peer is left", state: "a* w", want: "demote to non-voter witness-w"},
		{rule: "the only voter does not hand over to a witness", state: "a*< b-~ w-"},
		{rule: "nor where more peers are to come", state: "a*< b-~ c-~ w-"},
		{rule: "a leader that leaves does not transfer to a witness", state: "a*< w b", want: "transfer leadership b"},
		{rule: "without a quorum nothing is tried", state: "a* b! c! d- e-", most: 5},
		{rule: "no removal that would lose the majority", state: "a* b! c! d< e", most: 5, want: "demote to non-voter c"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			if c.most == 0 {
				c.most = 3
			}
			got := votersOf(c.state, max(c.most, 0)).Next()
			if s := strings.TrimSpace(string(got.Kind) + " " + string(got.ID)); s != c.want {
				t.Errorf("%s: got %q, want %q", c.state, s, c.want)
			}
		})
	}
}

func TestFrozenLeaderHandsOver(t *testing.T) {
	v := votersOf("a* b~ c", 3)
	v.LeaderFrozen = true
	if got := v.Next(); got != (decide.Change{Kind: decide.Transfer, ID: "c"}) {
		t.Errorf("got %+v", got)
	}
}

// A peer that has just died still counts as caught up: its last report is young.
func TestOnlyPeersThatAnswerArePromoted(t *testing.T) {
	for _, c := range []struct{ rule, state, dead, want string }{
		{"another spare takes its place", "a* b c-! d- e-", "d", "promote to voter e"},
		{"without another nothing happens", "a* b c! d-", "d", ""},
		{"two voters are not made of one", "a* b- c-", "c", ""},
	} {
		t.Run(c.rule, func(t *testing.T) {
			got := votersOf(c.state, 3).NextConfirmed(func(id member.ServerID) bool { return string(id) != c.dead })
			if s := strings.TrimSpace(string(got.Kind) + " " + string(got.ID)); s != c.want {
				t.Errorf("%s: got %q, want %q", c.state, s, c.want)
			}
		})
	}
}

// Applied again and again to its own result, the decision reaches a configuration that it
// leaves alone, and never loses a majority on the way.
func TestVotersComeToRest(t *testing.T) {
	marks := []string{"-", "", "!", "<", "-!", "-~", "+", "-<", "%/z", "-/z", "-^"}
	for _, n := range []int{1, 2, 3, 4} {
		total := 1
		for range n {
			total *= len(marks)
		}
		for code := range total {
			state, rest := "l*", code
			for i := range n {
				state += " " + string(rune('a'+i)) + marks[rest%len(marks)]
				rest /= len(marks)
			}
			followChanges(t, state)
			if n < 4 {
				for _, mark := range marks {
					followChanges(t, state+" w"+mark)
				}
			}
		}
	}
}

func followChanges(t *testing.T, state string) {
	t.Helper()
	v := votersOf(state, 0)
	quorum := hasQuorum(v)
	var steps []string
	for range 30 {
		c := v.Next()
		steps = append(steps, string(c.Kind)+" "+string(c.ID))
		if c == (decide.Change{}) {
			return
		}
		if c.Kind == decide.Transfer {
			t.Fatalf("%s: unexpected %v", state, steps)
		}
		if v.Servers = change(v.Servers, c); c.Kind == decide.AddNonvoter {
			v.CaughtUp[c.ID] = true
		}
		if quorum && !hasQuorum(v) {
			t.Fatalf("%s: lost its majority by %v", state, steps)
		}
	}
	t.Fatalf("%s: does not come to rest: %v", state, steps)
}

func hasQuorum(v decide.Voters) bool {
	voters, up := 0, 0
	for _, s := range v.Servers {
		if s.Voter {
			voters++
			if slices.ContainsFunc(v.Members, func(m decide.Member) bool { return m.ServerID == s.ID && !m.Dead }) {
				up++
			}
		}
	}
	return up > voters/2
}
