package decide

import (
	"math"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
)

// scoreTaints prefers nodes with few PreferNoSchedule taints that the pod does
// not tolerate.
func scoreTaints(_ *Snapshot, p *PodInfo, nodes []*Node, out []int64) bool {
	any := false
	for i, n := range nodes {
		for j := range n.taints {
			t := &n.taints[j]
			if t.Effect == corev1.TaintEffectPreferNoSchedule && !toleratesTaint(p.Object.Spec.Tolerations, t) {
				out[i]++
				any = true
			}
		}
	}
	normalizeScores(out, true)
	return any
}

// scoreNodeAffinity prefers nodes that match the pod's preferred node affinity, and that of its profile.
func scoreNodeAffinity(_ *Snapshot, p *PodInfo, nodes []*Node, out []int64) bool {
	added := p.profile().PreferredNodes
	if p.preferredNodes == nil && added == nil {
		return false
	}
	for _, terms := range []*nodeaffinity.PreferredSchedulingTerms{p.preferredNodes, added} {
		for i := 0; terms != nil && i < len(nodes); i++ {
			out[i] += terms.Score(nodes[i].Object)
		}
	}
	normalizeScores(out, false)
	return true
}

// scoreLeastAllocated prefers nodes with much CPU and memory left.
func scoreLeastAllocated(_ *Snapshot, p *PodInfo, nodes []*Node, out []int64) bool {
	if p.profile().Strategy != nil {
		return false
	}
	for i, n := range nodes {
		out[i] = (freeShare(p.scoreRequests.CPU, n.usedForScoring.CPU, n.allocatable.CPU) + freeShare(p.scoreRequests.Memory, n.usedForScoring.Memory, n.allocatable.Memory)) / 2
	}
	return true
}

// freeShare returns the score for what would be left of a resource.
func freeShare(want, used, have int64) int64 {
	if have <= 0 || used+want > have {
		return 0
	}
	return (have - used - want) * maxScore / have
}

// scoreBalancedAllocation prefers nodes whose CPU and memory would be used in
// like proportion.
func scoreBalancedAllocation(_ *Snapshot, p *PodInfo, nodes []*Node, out []int64) bool {
	if names := p.profile().BalancedResources; names != nil {
		return scoreBalanceOf(names, p, nodes, out)
	}
	if p.Requests.CPU == 0 && p.Requests.Memory == 0 {
		return false // best effort: nothing to balance
	}
	for i, n := range nodes {
		cpu := usedShare(n.used.CPU+p.Requests.CPU, n.allocatable.CPU)
		memory := usedShare(n.used.Memory+p.Requests.Memory, n.allocatable.Memory)
		out[i] = int64(maxScore * (1 - math.Abs(cpu-memory)/2))
	}
	return true
}

// usedShare returns the part of a resource that would be used.
func usedShare(used, have int64) float64 {
	if have <= 0 {
		return 1
	}
	return min(1, float64(used)/float64(have))
}
