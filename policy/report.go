package policy

import (
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"skein.dev/skein/policy/render"
)

// reportExcesses records an event for each namespace that is newly closed, or whose costliest policy has changed.
func (l *loop) reportExcesses(all []render.Excess) {
	told := make(map[*networkingv1.NetworkPolicy]bool, len(all))
	for _, e := range all {
		if told[e.Policy] = true; !l.told[e.Policy] && l.cfg.Kit.Recorder != nil {
			l.cfg.Kit.Recorder.Eventf(e.Policy, nil, corev1.EventTypeWarning, "NetworkPolicyTooLarge", "Isolating",
				"On machine %s, the policies of namespace %s. The pods they select there are denied all traffic in the directions the policies cover. "+
					"This policy is the largest: reduce its peers or ports", l.cfg.Kit.Peer, e.Why)
		}
	}
	l.told = told
}

// reportWrite passes on each failed write, and the first that succeeds.
func (l *loop) reportWrite(err error) {
	if l.cfg.Report != nil && (err != nil || !l.succeeded) {
		l.cfg.Report(err)
	}
	l.succeeded = err == nil
}
