package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"

	meshv1 "skein.dev/skein/api/mesh/v1alpha1"
)

// Upstream's annotations: the first of nodes, the others of pods.
const (
	scaleDownDisabled  = "cluster-autoscaler.kubernetes.io/scale-down-disabled"
	safeToEvict        = "cluster-autoscaler.kubernetes.io/safe-to-evict"
	safeToEvictVolumes = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"
)

// drainTimeout is how long the pods of a node may take to end, upstream's default.
const drainTimeout = 10 * time.Minute

// candidate is a machine that may not be needed.
type candidate struct {
	group   *group
	machine *meshv1.Machine
}

// scaleDown notes which machines are not needed, and why the others are. Of those that have not
// been for long enough one goes, unless another is on its way out of the mesh or into it.
func (p *planner) scaleDown() {
	var candidates []candidate
	calm := true
	for _, g := range p.groups {
		calm = calm && (g.Problem != "" || g.countMachines(meshv1.MachineComing, meshv1.MachineDraining, meshv1.MachineLeaving) == 0)
		for _, m := range g.machines {
			if p.nodes[m.Node] != nil && g.Problem == "" && (m.Phase == meshv1.MachineReady || m.Phase == meshv1.MachineUnready) {
				candidates = append(candidates, candidate{g, m})
			}
		}
	}
	// Those that have waited longest keep their turn; then the emptiest.
	slices.SortStableFunc(candidates, func(a, b candidate) int {
		since := func(c candidate) time.Time { return cmp.Or(c.machine.UnneededSince, &metav1.Time{Time: p.Now}).Time }
		return cmp.Or(since(a).Compare(since(b)), cmp.Compare(len(p.podsOn[a.machine.Node]), len(p.podsOn[b.machine.Node])))
	})
	spared := map[*group]int32{}
	for _, c := range candidates {
		g, m := c.group, c.machine
		if m.Message = p.findNeed(g, m, spared[g]); m.Message != "" {
			m.UnneededSince = nil
			continue
		}
		if m.Phase == meshv1.MachineUnready {
			if calm && g.UnreadyFor[m.Name] >= g.Spec.ScaleDown.UnreadyTime.Duration {
				calm = false
				p.beginRemoval(g, m, meshv1.MachineLeaving, "not ready")
			}
			continue
		}
		spared[g]++
		if m.UnneededSince = cmp.Or(m.UnneededSince, new(p.timestamp())); calm && p.Now.Sub(m.UnneededSince.Time) >= g.Spec.ScaleDown.UnneededTime.Duration {
			calm = false
			p.beginRemoval(g, m, meshv1.MachineDraining, "not needed")
		}
	}
}

func (p *planner) beginRemoval(g *group, m *meshv1.Machine, phase meshv1.MachinePhase, why string) {
	p.setPhase(m, phase, "")
	g.recordEvent(g.NodeGroup, false, "ScaleDown", "removing node %s, which is %s", m.Node, why)
	g.recordEvent(p.nodes[m.Node], false, "ScaleDown", "the cluster autoscaler is removing the node, which is %s", why)
}

// findNeed returns why a machine must stay, "" if it need not; then its pods are elsewhere in
// the simulation. spared is how many of the group were found unneeded before it.
func (p *planner) findNeed(g *group, m *meshv1.Machine, spared int32) string {
	node, ready := p.nodes[m.Node], m.Phase == meshv1.MachineReady
	why := p.findHold(g, node)
	switch {
	case why != "":
	case !ready && 2*len(slices.DeleteFunc(slices.Clone(p.Nodes), isUsable)) > len(p.Nodes):
		why = "most nodes are not ready, so the cause is probably not this node"
	case !ready && g.countMachines(meshv1.MachineUnready) > max(g.countMachines(meshv1.MachineReady), 1):
		why = "most nodes of the group are not ready, so the cause is probably not this node"
	case !ready:
		why = p.findPodWithData(node)
	case g.findInstance(m) == nil:
		why = "the provider does not list it"
	case g.countMachines(meshv1.MachineReady)-spared <= g.minSize():
		why = "the group needs it to keep its minimum size"
	case p.wanted[m.Node]:
		why = "it is needed for pending pods, or for the pods of a node that is being removed"
	default:
		why = cmp.Or(p.findLoad(g, node), p.findUnmovablePod(node, true))
	}
	if why != "" {
		return why
	}
	if err := p.CheckQuorum(m.Node); err != nil {
		return err.Error()
	}
	if ready {
		return p.movePods(node)
	}
	return ""
}

// findHold returns what keeps a node whatever runs there: a wish, or data on its disk.
func (p *planner) findHold(g *group, node *corev1.Node) string {
	if g.Spec.ScaleDown.Disabled {
		return "scale-down is disabled for the group"
	}
	if node.Annotations[scaleDownDisabled] == "true" {
		return "it has the annotation " + scaleDownDisabled
	}
	var held []string
	other := renameNode(node, "another node")
	for _, pv := range p.Volumes {
		if a := pv.Spec.NodeAffinity; a != nil && a.Required != nil {
			if s, err := nodeaffinity.NewNodeSelector(a.Required); err == nil && s.Match(node) && !s.Match(other) {
				held = append(held, pv.Name)
			}
		}
	}
	if len(held) > 0 {
		return "volume " + slices.Min(held) + " is on its disk"
	}
	if err := p.CheckSnapshots(node.Name); err != nil {
		return err.Error()
	}
	return ""
}

// findPodWithData returns why a pod keeps even a node that is not ready: its wish, or a local volume.
// One that is being deleted counts, for all are on a node that has been silent for some minutes.
func (p *planner) findPodWithData(node *corev1.Node) string {
	var held []string
	for _, pod := range p.podsOn[node.Name] {
		switch wish := pod.Annotations[safeToEvict]; {
		case staysWithNode(pod) || isExpendable(pod) || wish == "true":
		case wish == "false" || wish == "on-completion":
			held = append(held, pod.Namespace+"/"+pod.Name+" has the annotation "+safeToEvict+"="+wish)
		case findLocalVolume(pod) != "":
			held = append(held, pod.Namespace+"/"+pod.Name+" has data in its volume "+findLocalVolume(pod))
		}
	}
	if len(held) == 0 {
		return ""
	}
	return "pod " + slices.Min(held)
}

// findLoad says so if pods request too much of a node for it to go. Those that are there only
// because it is do not count.
func (p *planner) findLoad(g *group, node *corev1.Node) string {
	requested := map[corev1.ResourceName]float64{}
	for _, pod := range p.listMovingPods(node) {
		for name, q := range requestsOf(pod) {
			requested[name] += q.AsApproximateFloat64()
		}
	}
	percent := *g.Spec.ScaleDown.UtilizationPercent
	for name, amount := range requested {
		if all := node.Status.Allocatable[name]; amount > 0 && 100*amount >= float64(percent)*all.AsApproximateFloat64() {
			return fmt.Sprintf("pods request %d %% or more of its capacity", percent)
		}
	}
	return ""
}

// listMovingPods returns the pods of a node that need another when it goes.
func (p *planner) listMovingPods(node *corev1.Node) []*corev1.Pod {
	all := slices.DeleteFunc(slices.Clone(p.podsOn[node.Name]), func(pod *corev1.Pod) bool {
		return staysWithNode(pod) || isExpendable(pod) || pod.DeletionTimestamp != nil
	})
	slices.SortFunc(all, func(a, b *corev1.Pod) int { return cmp.Compare(a.UID, b.UID) }) // the same is named each time
	return all
}

// findUnmovablePod returns why one of a node's pods may not be evicted, by upstream's default
// rules. Budgets count if withBudgets is set: while the node is drained it uses them up itself.
func (p *planner) findUnmovablePod(node *corev1.Node, withBudgets bool) string {
	for _, pod := range p.listMovingPods(node) {
		budgets := p.listBudgets(pod)
		spent := slices.IndexFunc(budgets, func(b *policyv1.PodDisruptionBudget) bool { return b.Status.DisruptionsAllowed < 1 })
		var why string
		switch wish := pod.Annotations[safeToEvict]; {
		case withBudgets && spent >= 0:
			why = "is protected by PodDisruptionBudget " + budgets[spent].Name
		case wish == "true":
		case wish == "false" || wish == "on-completion":
			why = "has the annotation " + safeToEvict + "=" + wish
		case metav1.GetControllerOfNoCopy(pod) == nil:
			why = "has no controller that would recreate it"
		case pod.Namespace == metav1.NamespaceSystem && len(budgets) == 0:
			why = "is in kube-system and has no PodDisruptionBudget"
		case findLocalVolume(pod) != "":
			why = "has data in its volume " + findLocalVolume(pod)
		}
		if why != "" {
			return "pod " + pod.Namespace + "/" + pod.Name + " " + why
		}
	}
	return ""
}

func (p *planner) listBudgets(pod *corev1.Pod) []*policyv1.PodDisruptionBudget {
	return slices.DeleteFunc(slices.Clone(p.Budgets), func(b *policyv1.PodDisruptionBudget) bool {
		if b.Namespace != pod.Namespace {
			return true
		}
		s, err := metav1.LabelSelectorAsSelector(b.Spec.Selector)
		return err != nil || !s.Matches(labels.Set(pod.Labels))
	})
}

// findLocalVolume returns a volume of the pod that is on its node's disk and not given up, "" if there is none.
func findLocalVolume(pod *corev1.Pod) string {
	givenUp := strings.Split(strings.ReplaceAll(pod.Annotations[safeToEvictVolumes], " ", ""), ",")
	for _, v := range pod.Spec.Volumes {
		if local := v.HostPath != nil || v.EmptyDir != nil && v.EmptyDir.Medium != corev1.StorageMediumMemory; local && !slices.Contains(givenUp, v.Name) {
			return v.Name
		}
	}
	return ""
}

// movePods takes a node out of the simulation and puts its pods on others. If one fits nowhere
// it changes nothing and says so.
func (p *planner) movePods(node *corev1.Node) string {
	moving := p.listMovingPods(node)
	sortLargestFirst(moving)
	p.ensureSimulation().RemoveNode(node.Name)
	var targets []string
	for _, pod := range moving {
		unbound := *pod
		unbound.Spec.NodeName = ""
		p.simulation.SetPod(pod, "")
		target := p.placePod(&unbound, p.places)
		if targets = append(targets, target); target != "" {
			continue
		}
		p.simulation.SetNode(node)
		for _, moved := range moving[:len(targets)] {
			p.simulation.SetPod(moved, node.Name)
		}
		return "pod " + pod.Namespace + "/" + pod.Name + " would fit on no other node"
	}
	for _, name := range targets {
		p.wanted[name] = true
	}
	return ""
}

// drainMachine evicts the pods of a node once its taint keeps new ones away, as long as all of
// them still may go and have room elsewhere.
func (p *planner) drainMachine(g *group, m *meshv1.Machine) {
	node := p.nodes[m.Node]
	left := slices.DeleteFunc(slices.Clone(p.podsOn[node.Name]), staysWithNode)
	why := cmp.Or(p.findHold(g, node), p.findUnmovablePod(node, false))
	if why == "" && len(left) > 0 {
		why = p.movePods(node)
	}
	if why == "" && p.Now.Sub(m.Since.Time) > drainTimeout {
		why = fmt.Sprintf("its pods did not terminate within %v", drainTimeout)
	}
	switch {
	case why != "":
		p.keepMachine(g, m, why)
	case !hasTaint(node, drainTaint):
	case len(left) == 0:
		p.setPhase(m, meshv1.MachineLeaving, "")
		g.plan.Calls = append(g.plan.Calls, Call{Leave, *m})
	default:
		m.Message = fmt.Sprintf("%d pod(s) have not terminated", len(left))
		g.plan.Evict = append(g.plan.Evict, slices.DeleteFunc(left, func(pod *corev1.Pod) bool { return pod.DeletionTimestamp != nil })...)
	}
}
