package decide

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// Budget is a PodDisruptionBudget with what it still allows.
type Budget struct {
	Key                types.NamespacedName
	DisruptionsAllowed int32
}

// Budgets returns those against which a pod's deletion would count, in a slice of the caller's own. Nil: there are none.
type Budgets func(*corev1.Pod) []Budget

func (b Budgets) listCovering(p *corev1.Pod) []Budget {
	if b == nil {
		return nil
	}
	return b(p)
}

// Preemption is the plan to delete pods so that a pending one fits.
type Preemption struct {
	Node    string // "" if preemption does not help
	Victims []*PodInfo
	// Violations is the number of victims whose deletion breaks a budget.
	Violations int
	// Eligible is whether the pod may preempt at all.
	Eligible bool
	// Message is the reason why there is no node, in upstream's words.
	Message string
}

// The reasons why preemption does not help on a node, in upstream's words.
const (
	reasonNotHelpful = "Preemption is not helpful for scheduling"
	reasonNoVictims  = "No preemption victims found for incoming pod"
)

// Preempt looks for the node on which the deletion of pods with lower priority
// does the least harm, after d found no node for p. It prefers few broken
// budgets, then victims of low priority, few victims, and young ones. No pod is
// deleted that could stay.
func Preempt(s *Snapshot, p *PodInfo, d Decision, budgets Budgets) Preemption {
	if why := whyIneligible(s, p, d.Refusals); why != "" {
		return Preemption{Message: why}
	}
	count := map[string]int{}
	filters, isTooSmall := newFilters(s, p), newSizeFilter(p)
	var best *victimSet
	candidates, limit, indivisible := 0, p.profile().countCandidates(len(s.nodes)), s.listIndivisible(p)
	for i := range walkNodes(len(d.Refusals), limit, uint64(hashLabel("", string(p.Object.UID)))) {
		r := d.Refusals[i]
		n := s.findNodeAt(i, r.Node)
		if n == nil || !mayPreemptionHelp(r) || isTooSmall(n) {
			count[reasonNotHelpful]++
			continue
		}
		c, why := filters.selectWholeVictims(n, p, budgets, indivisible)
		if c == nil {
			for _, w := range why {
				count[w]++
			}
			continue
		}
		if best == nil || c.compareCost(best) < 0 {
			best = c
		}
		if candidates++; candidates >= limit && best.violations == 0 {
			break
		}
	}
	if best != nil {
		return Preemption{Node: best.node, Victims: best.victims, Violations: best.violations}
	}
	return Preemption{Eligible: true, Message: "preemption: " + summarizeReasons(d.Nodes, count)}
}

// whyIneligible returns why p must not preempt, "" if it may.
func whyIneligible(s *Snapshot, p *PodInfo, refusals []Refusal) string {
	if pp := p.Object.Spec.PreemptionPolicy; pp != nil && *pp == corev1.PreemptNever {
		return "preemption: not eligible due to preemptionPolicy=Never."
	}
	isClosed := func(n *Node) bool {
		return slices.ContainsFunc(refusals, func(r Refusal) bool { return r.Node == n.Name && !mayPreemptionHelp(r) })
	}
	if awaitsVictims(s, p, isClosed) {
		return "preemption: not eligible due to a terminating pod on the nominated node."
	}
	return ""
}

// awaitsVictims reports whether a preempted pod is still ending on the node that p is nominated for,
// unless that is closed to p by what no deletion changes.
func awaitsVictims(s *Snapshot, p *PodInfo, isClosed func(*Node) bool) bool {
	for _, n := range s.nodes {
		if !n.isNominatedFor(p) {
			continue
		}
		for _, other := range n.pods {
			if other.Priority < p.Priority && other.Object.DeletionTimestamp != nil && isPreempted(other.Object) {
				return !isClosed(n)
			}
		}
	}
	return false
}

// isPreempted reports whether the pod ends because the scheduler preempted it.
func isPreempted(p *corev1.Pod) bool {
	return slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.DisruptionTarget && c.Status == corev1.ConditionTrue && c.Reason == corev1.PodReasonPreemptionByScheduler
	})
}

// mayPreemptionHelp reports whether other pods may be the reason of a refusal.
func mayPreemptionHelp(r Refusal) bool {
	switch r.Rule {
	case RuleResources, RulePorts, RuleVolumeLimits, RuleExclusiveClaims:
		return true
	case RuleSpread:
		return !slices.Contains(r.Reasons, ReasonSpreadLabel)
	case RuleInterPod:
		return !slices.Contains(r.Reasons, ReasonPodAffinity)
	default:
		return false
	}
}

// newSizeFilter returns a function that reports whether p requests more than a whole node has.
func newSizeFilter(p *PodInfo) func(*Node) bool {
	refuse, empty := resourceFilter(nil, p), &Node{}
	return func(n *Node) bool {
		empty.allocatable = n.allocatable
		return !p.profile().DisabledRules[RuleResources] && refuse(empty) != nil
	}
}

// victimSet is the deletion of some pods on one node.
type victimSet struct {
	node       string
	victims    []*PodInfo // most important first
	violations int
}

// selectVictims returns the pods on n that must be deleted for p to fit; without
// such pods why has the reason. It first removes all pods of lower priority and
// then puts back, the most important first, each that p can run beside. The
// filters holds the filters made once for p, so a trial costs only what the node holds.
func (all activeFilters) selectVictims(n *Node, p *PodInfo, budgets Budgets) (victims *victimSet, why []string) {
	var lower []*PodInfo
	for _, other := range n.pods {
		if other.Priority < p.Priority {
			lower = append(lower, other)
		}
	}
	if len(lower) == 0 {
		return nil, oneReason(reasonNoVictims)
	}
	slices.SortFunc(lower, compareImportance)
	rest := n.mutableCopy()
	for _, v := range lower {
		rest.removePod(v)
	}
	if r, ok := all.filterWithNominated(rest, p); !ok {
		return nil, r.Reasons
	}
	breaking, free := splitByBudget(lower, budgets)
	c := &victimSet{node: n.Name}
	for i, group := range [][]*PodInfo{breaking, free} {
		for _, v := range group {
			rest.addPod(v)
			if _, ok := all.filterWithNominated(rest, p); ok {
				continue
			}
			rest.removePod(v)
			c.victims = append(c.victims, v)
			if i == 0 {
				c.violations++
			}
		}
	}
	if len(c.victims) == 0 { // p fits as it is: the cluster has changed since the refusal
		return nil, oneReason(reasonNoVictims)
	}
	slices.SortFunc(c.victims, compareImportance)
	return c, nil
}

// compareImportance orders pods, the most important first: by priority, then those of a
// pod group, then the longest-running.
func compareImportance(a, b *PodInfo) int {
	inGroup := func(p *PodInfo) int { return min(len(p.PodGroup), 1) }
	return cmp.Or(cmp.Compare(b.Priority, a.Priority), inGroup(b)-inGroup(a),
		startTime(a).Compare(startTime(b)), strings.Compare(string(a.Object.UID), string(b.Object.UID)))
}

// startTime is when the pod started, or was created if it has not.
func startTime(p *PodInfo) time.Time {
	if p.Object.Status.StartTime != nil {
		return p.Object.Status.StartTime.Time
	}
	return p.Object.CreationTimestamp.Time
}

// splitByBudget separates the pods whose deletion would break a budget from the
// others.
func splitByBudget(all []*PodInfo, budgets Budgets) (breaking, free []*PodInfo) {
	spent := map[types.NamespacedName]int32{}
	for _, p := range all {
		breaks := false
		for _, b := range budgets.listCovering(p.Object) {
			spent[b.Key]++
			breaks = breaks || spent[b.Key] > b.DisruptionsAllowed
		}
		if breaks {
			breaking = append(breaking, p)
		} else {
			free = append(free, p)
		}
	}
	return breaking, free
}

// compareCost is negative if deleting c's pods does less harm than deleting o's.
func (c *victimSet) compareCost(o *victimSet) int {
	return cmp.Or(
		cmp.Compare(c.violations, o.violations),
		cmp.Compare(c.victims[0].Priority, o.victims[0].Priority),
		cmp.Compare(c.prioritySum(), o.prioritySum()),
		cmp.Compare(len(c.victims), len(o.victims)),
		o.earliestStart().Compare(c.earliestStart()), // the one whose oldest victim started later
	)
}

// prioritySum adds up the victims' priorities, moved above zero so that a
// further victim always raises the sum.
func (c *victimSet) prioritySum() int64 {
	n := int64(0)
	for _, v := range c.victims {
		n += int64(v.Priority) + math.MaxInt32 + 1
	}
	return n
}

// earliestStart returns the first start time among the victims of the highest
// priority.
func (c *victimSet) earliestStart() time.Time {
	t := startTime(c.victims[0])
	for _, v := range c.victims {
		if v.Priority == c.victims[0].Priority && startTime(v).Before(t) {
			t = startTime(v)
		}
	}
	return t
}

// summarizeReasons counts reasons in one sentence.
func summarizeReasons(nodes int, count map[string]int) string {
	parts := make([]string, 0, len(count))
	for why, n := range count {
		parts = append(parts, fmt.Sprintf("%d %s", n, why))
	}
	slices.Sort(parts)
	if len(parts) == 0 {
		return fmt.Sprintf("0/%d nodes are available.", nodes)
	}
	return fmt.Sprintf("0/%d nodes are available: %s.", nodes, strings.Join(parts, ", "))
}
