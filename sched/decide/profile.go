package decide

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
)

// Profile holds the choices of one scheduler name: which rules and scorers count, and their
// arguments. The zero value has the defaults.
type Profile struct {
	// DisabledRules refuse no node.
	DisabledRules map[string]bool
	// Weights replace those of the scorers, by the name of their plugin; 0 turns one off.
	Weights map[string]int64
	// PercentageToScore bounds the nodes that are scored, in percent of all; 0: from 50 in small clusters to 5.
	PercentageToScore int

	// NoPreemption and NoGangPreemption keep pods and gangs from preempting others.
	NoPreemption, NoGangPreemption bool
	// Candidates bounds the search for victims; nil: 100 nodes or a tenth of all.
	Candidates *CandidateLimit

	// IgnoredResources, and those whose domain is one of IgnoredResourceGroups, are extended
	// resources that a node need not have.
	IgnoredResources, IgnoredResourceGroups []string
	// Strategy scores nodes by how much of them is requested; nil: the least allocated is best.
	Strategy *Strategy
	// BalancedResources are those that should fill up evenly; nil: CPU and memory.
	BalancedResources []corev1.ResourceName
	// StorageShape scores the share of a node's free storage that a new volume takes; nil: the
	// smallest is best.
	StorageShape Shape

	// RequiredNodes and PreferredNodes are added to the node affinity of each pod.
	RequiredNodes  *nodeaffinity.NodeSelector
	PreferredNodes *nodeaffinity.PreferredSchedulingTerms
	// HardAffinityWeight is what a bound pod's required affinity to the pod counts; nil: 1.
	HardAffinityWeight *int64
	// IgnoreTermsOfBoundPods leaves their preferences out for a pod that has none itself.
	IgnoreTermsOfBoundPods bool
	// DefaultConstraints, even if empty, take the place of scoreGroupSpread. They have no selector.
	DefaultConstraints []corev1.TopologySpreadConstraint
}

// CandidateLimit is the number of nodes on which preemption is tried: the greater of the two.
type CandidateLimit struct{ Nodes, Percentage int }

// profile returns the pod's profile, which is never nil.
func (p *PodInfo) profile() *Profile {
	if p.Profile == nil {
		return &Profile{}
	}
	return p.Profile
}

func (f *Profile) ignoresResource(name corev1.ResourceName) bool {
	group, _, extended := strings.Cut(string(name), "/")
	return extended && (slices.Contains(f.IgnoredResources, string(name)) || slices.Contains(f.IgnoredResourceGroups, group))
}

// countCandidates returns on how many of the cluster's nodes preemption is tried.
func (f *Profile) countCandidates(nodes int) int {
	limit := CandidateLimit{Nodes: 100, Percentage: 10}
	if f.Candidates != nil {
		limit = *f.Candidates
	}
	return max(limit.Nodes, nodes*limit.Percentage/100)
}

// rotateBySeed returns a copy of a list that is not empty, beginning at an element that seed chooses.
func rotateBySeed[T any](list []T, seed uint64) []T {
	first := mixSeed(seed) % uint64(len(list))
	return slices.Concat(list[first:], list[:first])
}
