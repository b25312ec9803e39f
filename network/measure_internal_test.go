package network

import (
	"log/slog"
	"net/netip"
	"testing"
	"time"
)

// probeFor runs m for a while against a peer that replies on these ways, and returns how
// often it has probed.
func probeFor(m *measurement, now *time.Time, d time.Duration, direct, tunnel bool) (probes int) {
	for end := now.Add(d); now.Before(end); *now = now.Add(probePause) {
		if !m.advance(*now) {
			continue
		}
		probes++
		if tunnel && m.hasTunnel {
			m.noteReply(false)
		}
		if direct {
			m.noteReply(true)
		}
	}
	return probes
}

func TestMeasurementFollowsTheReplies(t *testing.T) {
	tunneled, tried := pathState{tunneled: true, hasTunnel: true}, pathState{hasTunnel: true}
	for _, c := range []struct {
		rule           string
		from           pathState
		lasts          time.Duration
		direct, tunnel bool
		want           pathState
		probes         int
	}{
		{"a LAN has no tunnel and one probe a minute", pathState{}, time.Hour, true, true, pathState{}, 60},
		{"replies only through the tunnel move the pods there", pathState{}, time.Second, false, true, tunneled, 7},
		{"where they stay", tunneled, time.Hour, false, true, tunneled, 4 * 60},
		{"silence moves no pods into the tunnel", pathState{}, time.Second, false, false, tried, 10},
		{"nor out of it, and is probed ever less often", tunneled, 10 * time.Minute, false, false, tunneled, 14 * maxProbes},
		{"a direct reply moves them back, and the tunnel stays for the other", tunneled, time.Second, true, true, tried, 1},
		{"until the next round", tunneled, 2 * time.Minute, true, true, pathState{}, 2},
	} {
		m, now := &measurement{pathState: c.from, recheck: time.Minute}, time.Unix(0, 0)
		if probes := probeFor(m, &now, c.lasts, c.direct, c.tunnel); m.pathState != c.want || probes != c.probes {
			t.Errorf("%s: got %+v after %d probes, want %+v after %d", c.rule, m.pathState, probes, c.want, c.probes)
		}
	}
}

func TestOnlyAProbeThatDoesNotFitPromptsARound(t *testing.T) {
	for _, direct := range []bool{true, false} {
		m, now := &measurement{recheck: time.Minute}, time.Unix(0, 0)
		probeFor(m, &now, time.Second, direct, true)
		if m.noteProbe(direct, now); m.advance(now) {
			t.Errorf("direct %t: a probe on the way in use prompts a round", direct)
		}
		if m.noteProbe(!direct, now); !m.advance(now) || !m.prompted {
			t.Errorf("direct %t: a probe on the other way prompts no round", direct)
		}
	}
}

func TestPeersThatHearProbesAndNoRepliesComeToRest(t *testing.T) {
	both, probes := []*measurement{{recheck: time.Minute}, {recheck: time.Minute}}, 0
	for now := time.Unix(0, 0); now.Before(time.Unix(3600, 0)); now = now.Add(probePause) {
		for i, m := range both {
			if !m.advance(now) {
				continue
			}
			if probes++; !m.prompted {
				both[1-i].noteProbe(true, now)
			}
		}
	}
	if most := 70 * 2 * 2 * maxProbes; probes > most {
		t.Errorf("%d probes in an hour, want at most %d", probes, most)
	}
}

func TestOnlyTheFirstReplyToAProbeOfThatPathAndWayCounts(t *testing.T) {
	const lan, tunnel = 2, 9
	victim, forger := netip.MustParseAddr("10.244.2.0"), netip.MustParseAddr("10.244.3.0")
	p := newProber(Config{Recheck: time.Minute, Log: slog.New(slog.DiscardHandler)})
	p.setPaths(map[directPath]pathState{{to: victim}: {hasTunnel: true}, {to: forger}: {hasTunnel: true}}, []link{{index: lan}})
	p.advanceAll(func() {})
	m := p.paths[victim]
	for _, c := range []struct {
		rule, token string
		want        int
	}{
		{"the token of another path", p.paths[forger].tokens[false], 0},
		{"that of the other way", m.tokens[true], 0},
		{"its own", m.tokens[false], 1},
		{"the same again", m.tokens[false], 1},
	} {
		p.noteEcho(t.Context(), echo{isReply: true, from: victim.Next(), link: tunnel, data: append([]byte{probeOfOwnAccord}, c.token...)}, func() {})
		if m.tunnelReplies != c.want {
			t.Errorf("%s: %d replies count, want %d", c.rule, m.tunnelReplies, c.want)
		}
	}
}
