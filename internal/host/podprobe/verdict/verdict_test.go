package verdict_test

import (
	"strings"
	"testing"
	"time"

	"skein.dev/skein/api/status"
	"skein.dev/skein/internal/host/podprobe/verdict"
)

// play gives a tracker one round for each letter (Passed, Unknown, Suspect, Failed), as far apart as
// it asks for. It returns the verdict after each: "." is well, "w" a warning and "X" a fault.
func play(tracker *verdict.Tracker, rounds string) string {
	var out strings.Builder
	now := time.Unix(1, 0)
	for _, letter := range rounds {
		tracker.Observe(verdict.Result{Step: status.PodDNS, Outcome: verdict.Outcome(strings.IndexRune("PUSF", letter)), Message: "m"}, now)
		switch v := tracker.Verdict(); {
		case v.AtFault:
			out.WriteByte('X')
		case v.Step != "":
			out.WriteByte('w')
		default:
			out.WriteByte('.')
		}
		now = now.Add(tracker.Pause())
	}
	return out.String()
}

func TestOnlyALastingResultChangesTheVerdict(t *testing.T) {
	for _, c := range []struct{ rule, rounds, want string }{
		{"four failures confirm a fault, two passes clear it", "PFFFFFPP", "....XXX."},
		{"a pass starts the count again", "FFFPFFFP", "........"},
		{"so does a round that proves nothing", "FFFUFFFU", "........"},
		{"suspicions do not count towards a fault", "SSSFFFP", "......."},
		{"a lasting suspicion is only a warning", "SSSSSSSSPP", ".....wwww."},
		{"a warning may become a fault, but not the reverse", "SSSSSSFFFFSS", ".....wwwwXXX"},
		{"rounds that prove nothing keep a fault", "FFFFUUUUUPUPP", "...XXXXXXXXX."},
		{"a relapse takes longer to clear", "FFFFPPFFFFPPPP", "...XX....XXXX."},
		{"a fault after a long time is no relapse", "FFFFPPPPFFFFPP", "...XX......XX."},
	} {
		if got := play(verdict.NewTracker(verdict.Verdict{}), c.rounds); got != c.want {
			t.Errorf("%s: %s gives %s, want %s", c.rule, c.rounds, got, c.want)
		}
	}
}

func TestARestartKeepsAFaultUntilItIsGone(t *testing.T) {
	earlier := verdict.Verdict{Step: status.PodDNS, AtFault: true, Message: "earlier"}
	tracker := verdict.NewTracker(earlier)
	if play(tracker, "UFFFFF"); tracker.Verdict() != earlier {
		t.Errorf("got %+v, want %+v unchanged", tracker.Verdict(), earlier)
	}
	if got, want := play(tracker, "PP"), "X."; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if got := tracker.Pause(); got != verdict.Period {
		t.Errorf("a healthy machine probes again after %v, want %v", got, verdict.Period)
	}
	if got := verdict.NewTracker(verdict.Verdict{Step: "OfANewerVersion", AtFault: true}).Verdict(); got.AtFault {
		t.Errorf("got %+v, which no round could ever clear", got)
	}
}

func TestAMachineIsBlamedForTheOverlayOnlyByTwoWitnesses(t *testing.T) {
	var (
		peer     = verdict.Other{Ready: true, Probes: true, Prompt: true}
		worker   = verdict.Other{Ready: true, Probes: true}
		old      = verdict.Other{Ready: true, Prompt: true}
		notReady = verdict.Other{Probes: true, Prompt: true}
		cutOff   = verdict.Other{Ready: true, Probes: true, Prompt: true, Finding: verdict.Verdict{Step: status.PodOverlay}}
		broken   = verdict.Other{Probes: true, Prompt: true, Finding: verdict.Verdict{Step: status.PodDNS, AtFault: true}}
	)
	for _, c := range []struct {
		rule      string
		others    []verdict.Other
		published time.Duration
		want      verdict.Outcome
	}{
		{"two peers reach each other", []verdict.Other{peer, peer}, time.Minute, verdict.Failed},
		{"they have had no time to look", []verdict.Other{peer, peer}, 30 * time.Second, verdict.Suspect},
		{"of two machines either may be broken", []verdict.Other{peer}, time.Hour, verdict.Suspect},
		{"all share the fault", []verdict.Other{cutOff, cutOff}, time.Hour, verdict.Suspect},
		{"an old version reports nothing", []verdict.Other{peer, old}, time.Hour, verdict.Suspect},
		{"a machine that is not Ready is no witness", []verdict.Other{peer, notReady}, time.Hour, verdict.Suspect},
		{"a worker may not have looked yet", []verdict.Other{peer, worker}, verdict.Period, verdict.Suspect},
		{"by now it has", []verdict.Other{peer, worker}, verdict.Period + time.Minute, verdict.Failed},
		{"the only other machine knows that it is broken", []verdict.Other{broken}, time.Hour, verdict.Passed},
	} {
		if got := verdict.Blame(c.others, c.published); got != c.want {
			t.Errorf("%s: got outcome %d, want %d", c.rule, got, c.want)
		}
	}
}
