// Package verdict decides what the results of the probe of pods' traffic mean for a machine.
//
// Its invariant: it is pure, and a machine is at fault only after several rounds in a row have
// each shown that the fault is its own.
package verdict

import (
	"time"

	"skein.dev/skein/api/status"
)

// Outcome is how one step of one round has ended. A greater one is worse.
type Outcome int

// The outcomes of a step.
const (
	// Passed means that the pod got an answer, or that there is nobody to ask.
	Passed Outcome = iota
	// Unknown means that the pod got no answer, but neither did the machine itself.
	Unknown
	// Suspect means that something is wrong, though perhaps not with this machine.
	Suspect
	// Failed means that the pod got no answer through a fault of this machine.
	Failed
)

// Result is the outcome of a step, with a sentence for users unless it has passed.
type Result struct {
	Step    status.ProbeStep
	Outcome Outcome
	Message string
}

// Verdict is the gravest confirmed finding. Its zero value says that all is well.
type Verdict struct {
	Step status.ProbeStep
	// AtFault says that the machine must not be Ready. Otherwise the finding is a warning.
	AtFault bool
	Message string
}

// Reason returns the reason of the Node's condition [status.PodTrafficFails].
func (v Verdict) Reason() string {
	if v.AtFault {
		return string(v.Step) + status.ProbeFails
	}
	return string(v.Step) + status.ProbeSuspect
}

// Period is the longest time between two rounds. It catches the changes that have no event, such
// as those of legacy iptables or of the network between the machines.
const Period = 5 * time.Minute

const (
	confirmRounds = 4                // so many rounds in a row confirm a finding
	warnAfter     = 20 * time.Second // a suspicion must also last this long
	recoverRounds = 2                // so many rounds in a row clear a finding
	maxRelapses   = 5                // each relapse doubles recoverRounds, up to so many times
	relapseWithin = 10 * time.Minute // a fault that returns sooner is a relapse
	quickPause    = time.Second      // between rounds that may change the verdict
	slowPause     = 10 * time.Second // between rounds that are likely to repeat it
)

// Steps returns all steps, those first whose failure explains that of later ones.
func Steps() []status.ProbeStep {
	return []status.ProbeStep{status.PodDNS, status.PodToPod, status.PodService, status.PodEgress, status.PodOverlay}
}

// history is what is remembered of one step.
type history struct {
	finding Verdict // confirmed; the zero value if there is none

	// The current streaks. A miss is a round that is Suspect or Failed.
	passes, unknowns, misses, failures int
	firstMiss                          time.Time

	relapses  int
	recovered time.Time
}

// Tracker turns results into a verdict. It is not safe for concurrent use.
type Tracker struct {
	steps map[status.ProbeStep]*history
}

// NewTracker returns a tracker that starts from the verdict of an earlier process, so that a
// restart does not make a broken machine Ready for a moment. A step that it does not know is ignored.
func NewTracker(earlier Verdict) *Tracker {
	t := &Tracker{steps: map[status.ProbeStep]*history{}}
	for _, step := range Steps() {
		t.steps[step] = &history{}
	}
	if h := t.steps[earlier.Step]; h != nil {
		h.finding = earlier
	}
	return t
}

// Observe takes in the result that one of [Steps] had in a round.
func (t *Tracker) Observe(r Result, now time.Time) {
	h := t.steps[r.Step]
	switch r.Outcome {
	case Passed:
		h.passes, h.unknowns, h.misses, h.failures = h.passes+1, 0, 0, 0
		if h.finding != (Verdict{}) && h.passes >= recoverRounds<<h.relapses {
			if h.finding.AtFault {
				h.recovered = now
			}
			h.finding = Verdict{}
		}
	case Unknown:
		h.passes, h.unknowns, h.misses, h.failures = 0, h.unknowns+1, 0, 0
	case Suspect, Failed:
		h.recordMiss(r, now)
	}
}

// recordMiss confirms a finding when its time has come. A finding keeps its first message, so that
// a machine that stays broken writes nothing.
func (h *history) recordMiss(r Result, now time.Time) {
	if h.misses == 0 {
		h.firstMiss = now
	}
	h.passes, h.unknowns, h.misses, h.failures = 0, 0, h.misses+1, h.failures+1
	if r.Outcome != Failed {
		h.failures = 0
	}
	switch {
	case h.failures >= confirmRounds && !h.finding.AtFault:
		h.finding = Verdict{Step: r.Step, AtFault: true, Message: r.Message}
		h.relapses = min(h.relapses+1, maxRelapses)
		if h.recovered.IsZero() || now.Sub(h.recovered) > relapseWithin {
			h.relapses = 0
		}
	case h.misses >= confirmRounds && now.Sub(h.firstMiss) >= warnAfter && h.finding == Verdict{}:
		h.finding = Verdict{Step: r.Step, Message: r.Message}
	}
}

// Verdict returns the first fault in the order of [Steps], or else the first warning.
func (t *Tracker) Verdict() Verdict {
	var warning Verdict
	for _, step := range Steps() {
		found := t.steps[step].finding
		if found.AtFault {
			return found
		}
		if warning == (Verdict{}) {
			warning = found
		}
	}
	return warning
}

// Pause returns how long to wait for the next round if nothing changes on the machine.
func (t *Tracker) Pause() time.Duration {
	pause := Period
	for _, h := range t.steps {
		found := h.finding != Verdict{}
		switch {
		case h.failures > 0 && !h.finding.AtFault, h.passes > 0 && found, h.misses > 0 && h.misses < confirmRounds:
			return quickPause
		case found, h.misses > 0:
			pause = min(pause, slowPause)
		case h.unknowns > 0:
			pause = min(pause, quickPause<<min(h.unknowns, 10))
		}
	}
	return pause
}
