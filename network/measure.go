package network

import (
	"net/netip"
	"time"

	"skein.dev/skein/api/member"
)

// directPath is the way to another peer's pods of one address family over a link
// that the two machines share. Whether the network lets pods' packets take it is
// measured: many clouds drop what has not the address of a machine.
type directPath struct {
	peer     member.Name
	from, to netip.Addr // the probe addresses of this peer and of the other
	via      netip.Addr // the other machine
}

// pathState is the outcome of measuring a directPath. The zero value is that of a
// LAN.
type pathState struct {
	// tunneled says that pods' packets go through the tunnel.
	tunneled bool
	// hasTunnel says that the tunnel exists: also while it is being tried, and
	// while the other peer may still send through it.
	hasTunnel bool
}

// A measurement is a round of probes, one every probePause, that ends with the first
// direct reply.
const (
	probePause = 100 * time.Millisecond
	// probesBeforeTunnel get no reply before the tunnel is made and probed, too.
	probesBeforeTunnel = 3
	// repliesForTunnel come through the tunnel, and none directly, before pods use it.
	repliesForTunnel = 4
	// maxProbes end a round without an outcome.
	maxProbes = 15
	// firstRetry is the pause after such a round; it doubles with each further one.
	firstRetry = 2 * time.Second
)

// measurement decides about one directPath. It is pure: prober sends and receives.
//
// A probe and its reply take the same way, so both peers come to the same
// outcome. Silence on both ways moves no traffic: the other machine is off, does
// not know this one yet, or answers no echo request.
type measurement struct {
	pathState

	recheck time.Duration // between two rounds that have an outcome
	due     time.Time     // of the next call of advance
	retry   time.Duration // the last pause after a round without an outcome

	running       bool // a round; the fields below are of it
	began         time.Time
	prompted      bool // it was begun by a probe of the other peer, and prompts none in turn
	extended      bool // by a probe of the other peer; once, or two rounds could keep each other going
	probes        int
	tunnelReplies int
}

// advance does what is due, and reports whether probes are to be sent now.
func (m *measurement) advance(now time.Time) bool {
	if now.Before(m.due) {
		return false
	}
	if !m.running {
		m.beginRound(now, false)
	}
	if m.probes >= maxProbes {
		m.retry = min(max(2*m.retry, firstRetry), m.recheck)
		m.running, m.due = false, now.Add(m.retry)
		return false
	}
	m.hasTunnel = m.hasTunnel || m.probes >= probesBeforeTunnel
	m.probes++
	m.due = now.Add(probePause)
	return true
}

func (m *measurement) beginRound(now time.Time, prompted bool) {
	*m = measurement{pathState: m.pathState, recheck: m.recheck, retry: m.retry, due: now, running: true, began: now, prompted: prompted}
}

func (m *measurement) endRound(outcome pathState) {
	m.pathState, m.running, m.retry, m.due = outcome, false, 0, m.began.Add(m.recheck)
}

// noteReply counts a reply that has come directly, or through the tunnel.
func (m *measurement) noteReply(direct bool) {
	switch {
	case !m.running:
	case direct: // a tunnel that was in use stays for one more round
		m.endRound(pathState{hasTunnel: m.tunneled})
	default:
		if m.tunnelReplies++; m.tunnelReplies >= repliesForTunnel {
			m.endRound(pathState{tunneled: true, hasTunnel: true})
		}
	}
}

// noteProbe takes a probe of the other peer as the reason to measure at once, if
// it does not fit the outcome so far: so neither waits for its next round when
// the other has started, or has found a change.
func (m *measurement) noteProbe(direct bool, now time.Time) {
	switch fits := direct && !m.hasTunnel || !direct && m.tunneled; {
	case fits:
	case !m.running:
		m.beginRound(now, true)
	case !m.extended: // it is not given up just when the other is ready
		m.probes, m.extended = min(m.probes, probesBeforeTunnel), true
	}
}
