package verdict

import "time"

// noticeWithin is how long another machine takes, once it probes, to confirm and publish a finding.
const noticeWithin = time.Minute

// Other is what the Node of a machine says whose pod range did not answer.
type Other struct {
	Ready bool
	// Probes says that it runs this version, and so would report a finding of its own.
	Probes bool
	// Prompt says that it probes as soon as any Node reports a finding, as full peers do. Workers
	// watch only their own Node, and may take a whole [Period].
	Prompt bool
	// Finding is the zero value if it reports none.
	Finding Verdict
}

// Blame decides what it means that the pod ranges of all the others did not answer, though the
// machines themselves did. published is for how long this machine's Node has said so.
//
// A path has two ends. This one is at fault only if two other machines have had the time to look
// and still reach somebody. So neither of two machines is ever blamed, nor is anybody for a fault
// that all share.
func Blame(others []Other, published time.Duration) Outcome {
	witnesses, broken := 0, 0
	for _, o := range others {
		needed := noticeWithin
		if !o.Prompt {
			needed += Period
		}
		switch {
		case o.Finding.AtFault:
			broken++
		case o.Ready && o.Probes && o.Finding == Verdict{} && published >= needed:
			witnesses++
		}
	}
	switch {
	case witnesses >= 2:
		return Failed
	case broken == len(others):
		return Passed // their silence is explained
	}
	return Suspect
}
