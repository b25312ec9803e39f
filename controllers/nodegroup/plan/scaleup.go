package plan

import (
	"cmp"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	resourcehelper "k8s.io/component-helpers/resource"
	"k8s.io/utils/ptr"

	meshv1 "skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/controllers/daemonset"
	"skein.dev/skein/controllers/pods"
)

const (
	// expendableBelow is the priority below which a pod neither brings a machine nor keeps one,
	// upstream's default.
	expendableBelow = -10
	// maxWaiting bounds the work of one decision; further pods are for the next.
	maxWaiting = 1000
	// maxDaemons bounds the pods of DaemonSets on a node that is imagined; the oldest sets count.
	maxDaemons = 100
	// maxCreating bounds the machines that providers make at a time; further ones are asked for later.
	maxCreating = 16
)

// IsWaiting reports whether a pod waits for room that a new machine could have.
func IsWaiting(pod *corev1.Pod) bool {
	if pod.Spec.NodeName != "" || pod.Status.NominatedNodeName != "" || !pods.Active(pod) || staysWithNode(pod) || isExpendable(pod) {
		return false
	}
	c := pods.Condition(pod, corev1.PodScheduled)
	return c != nil && c.Status == corev1.ConditionFalse && c.Reason == corev1.PodReasonUnschedulable
}

func isExpendable(pod *corev1.Pod) bool { return ptr.Deref(pod.Spec.Priority, 0) < expendableBelow }

// staysWithNode reports whether a pod is there because its node is.
func staysWithNode(pod *corev1.Pod) bool {
	owner := metav1.GetControllerOfNoCopy(pod)
	_, static := pod.Annotations[corev1.MirrorPodAnnotationKey]
	return static || owner != nil && owner.Kind == "DaemonSet"
}

// scaleUp asks for the machines that waiting pods and the groups' least sizes need. It returns
// why none is asked for the other pods.
func (p *planner) scaleUp() map[*corev1.Pod]string {
	for _, g := range p.groups {
		if reason, _ := p.findObstacle(g); (reason == "" || reason == "NoTemplate") && g.size() < g.minSize() {
			p.addMachines(g, min(g.minSize()-g.size(), g.countHeadroom()), "its minimum size")
		}
	}
	waiting := p.placeWaitingPods()
	refusals := map[*corev1.Pod][]string{}
	left := slices.Clone(p.groups)
	for len(waiting) > 0 && len(left) > 0 {
		var best *option
		for _, g := range left {
			o := p.tryGroup(g, waiting)
			if p.undoOption(o); len(o.helped) > 0 && (best == nil || o.isBetterThan(best)) {
				best = o
			}
		}
		if best == nil {
			break
		}
		o := p.tryGroup(best.group, waiting)
		p.addMachines(o.group, int32(len(o.nodes)), fmt.Sprintf("%d unschedulable pod(s)", len(o.helped)))
		for _, pod := range o.helped {
			o.group.recordEvent(pod, false, "TriggeredScaleUp", "pod triggered scale-up: node group %s grows to %d", o.group.Name, o.group.size())
		}
		waiting = slices.DeleteFunc(waiting, func(pod *corev1.Pod) bool { return slices.Contains(o.helped, pod) })
		left = slices.DeleteFunc(left, func(g *group) bool { return g == o.group })
	}
	for _, g := range p.groups {
		if len(waiting) > 0 {
			o := p.tryGroup(g, waiting)
			p.undoOption(o)
			for pod, why := range o.refusals {
				refusals[pod] = append(refusals[pod], g.Name+": "+why)
			}
		}
	}
	unhelped := map[*corev1.Pod]string{}
	for pod, all := range refusals {
		unhelped[pod] = "pod didn't trigger scale-up: " + strings.Join(all, "; ")
	}
	return unhelped
}

// placeWaitingPods puts the waiting pods on the nodes that there are, and on those that are
// coming. It returns those that are left, the most important and then the largest first.
func (p *planner) placeWaitingPods() []*corev1.Pod {
	waiting := slices.DeleteFunc(slices.Clone(p.podsOn[""]), func(pod *corev1.Pod) bool { return !IsWaiting(pod) })
	if len(waiting) == 0 || len(p.groups) == 0 {
		return nil
	}
	waiting = takeInTurns(waiting, maxWaiting)
	p.ensureSimulation()
	places := slices.Clone(p.places)
	for _, g := range p.groups {
		template := p.findTemplate(g)
		for i := int32(0); template != nil && i < g.countMachines(meshv1.MachineComing); i++ {
			places = append(places, p.imagineNode(template).Name)
		}
	}
	return slices.DeleteFunc(waiting, func(pod *corev1.Pod) bool {
		node := p.placePod(pod, places)
		p.wanted[node] = true
		return node != ""
	})
}

// takeInTurns returns at most n of the pods, the most important and then the largest first.
// Namespaces take turns, or one's hopeless pods would keep all others from being looked at.
func takeInTurns(all []*corev1.Pod, n int) []*corev1.Pod {
	sortLargestFirst(all)
	if len(all) <= n {
		return all
	}
	turn, seen := make(map[*corev1.Pod]int, len(all)), map[string]int{}
	for _, pod := range all {
		turn[pod] = seen[pod.Namespace]
		seen[pod.Namespace]++
	}
	slices.SortStableFunc(all, func(a, b *corev1.Pod) int { return cmp.Compare(turn[a], turn[b]) })
	sortLargestFirst(all[:n])
	return all[:n]
}

func requestsOf(pod *corev1.Pod) corev1.ResourceList {
	return resourcehelper.PodRequests(pod, resourcehelper.PodResourcesOptions{UseStatusResources: true})
}

func sortLargestFirst(all []*corev1.Pod) {
	size := make(map[*corev1.Pod]float64, len(all))
	for _, pod := range all {
		size[pod] = weighResources(requestsOf(pod))
	}
	slices.SortFunc(all, func(a, b *corev1.Pod) int {
		return cmp.Or(cmp.Compare(ptr.Deref(b.Spec.Priority, 0), ptr.Deref(a.Spec.Priority, 0)), cmp.Compare(size[b], size[a]), cmp.Compare(a.UID, b.UID))
	})
}

// weighResources makes one number of resources: a core counts like 4 GiB, as in most machines.
func weighResources(l corev1.ResourceList) float64 {
	return l.Cpu().AsApproximateFloat64() + l.Memory().AsApproximateFloat64()/(4<<30)
}

// option is what growing one group would bring.
type option struct {
	group    *group
	nodes    []string
	helped   []*corev1.Pod
	refusals map[*corev1.Pod]string
	use      float64 // the share of the new nodes that the pods request
	size     float64 // of the new nodes
}

// isBetterThan prefers what wastes least (upstream's expander least-waste).
func (o *option) isBetterThan(other *option) bool {
	return cmp.Or(cmp.Compare(o.use, other.use), cmp.Compare(other.size, o.size)) > 0
}

// tryGroup adds as few nodes of a group to the simulation as take the pods, first fit.
func (p *planner) tryGroup(g *group, waiting []*corev1.Pod) *option {
	o := &option{group: g, refusals: map[*corev1.Pod]string{}}
	reason, obstacle := p.findObstacle(g)
	if reason == "ProviderFailed" || reason == "Backoff" { // whoever owns a pod may not read the provider's words
		obstacle = map[string]string{"ProviderFailed": "its provider is failing", "Backoff": "in backoff after failed scale-up"}[reason]
	}
	template := p.findTemplate(g)
	var empty *corev1.Node // one for all pods that it refuses
	for _, pod := range waiting {
		switch {
		case obstacle != "":
			o.refusals[pod] = obstacle
			continue
		case len(o.nodes) > 0 && p.placePod(pod, o.nodes) != "":
		case len(o.nodes) == int(g.countHeadroom()):
			o.refusals[pod] = "max node group size reached"
			continue
		default:
			if empty == nil {
				empty = p.imagineNode(template)
			} else {
				p.simulation.SetNode(empty)
			}
			node := empty.Name
			if why := p.simulation.Judge(pod)(node); why != "" {
				p.simulation.RemoveNode(node)
				o.refusals[pod] = why
				continue
			}
			empty = nil
			p.simulation.SetPod(pod, node)
			o.nodes, o.size = append(o.nodes, node), o.size+weighResources(template.Status.Allocatable)
		}
		o.helped, o.use = append(o.helped, pod), o.use+weighResources(requestsOf(pod))
	}
	if empty != nil {
		p.dropImaginedNode(empty.Name)
	}
	o.use /= max(o.size, 1e-9)
	return o
}

func (p *planner) undoOption(o *option) {
	for _, pod := range o.helped {
		p.simulation.SetPod(pod, "")
	}
	for _, node := range o.nodes {
		p.dropImaginedNode(node)
	}
}

func (p *planner) dropImaginedNode(name string) {
	for _, pod := range p.daemons[name] {
		p.simulation.SetPod(pod, "")
	}
	delete(p.daemons, name)
	p.simulation.RemoveNode(name)
}

// imagineNode adds a node like the template to the simulation, with the pods of DaemonSets that
// it would get.
func (p *planner) imagineNode(template *corev1.Node) *corev1.Node {
	p.imagined++
	n := renameNode(template, fmt.Sprintf("new node %d", p.imagined)) // no real one has such a name
	p.simulation.SetNode(n)
	for _, ds := range p.DaemonSets {
		if start, _ := daemonset.ShouldRun(ds, n); start && len(p.daemons[n.Name]) < maxDaemons {
			pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: ds.Namespace, Labels: ds.Spec.Template.Labels, UID: ds.UID + types.UID(n.Name)}, Spec: ds.Spec.Template.Spec}
			p.simulation.SetPod(pod, n.Name)
			p.daemons[n.Name] = append(p.daemons[n.Name], pod)
		}
	}
	return n
}

// renameNode returns a node that is like n in all but its name, also where labels repeat that.
func renameNode(n *corev1.Node, name string) *corev1.Node {
	out := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{}}, Spec: corev1.NodeSpec{Taints: n.Spec.Taints}}
	out.Status.Allocatable, out.Status.DeclaredFeatures = n.Status.Allocatable, n.Status.DeclaredFeatures
	for key, value := range n.Labels {
		if out.Labels[key] = value; value == n.Name && value != "" && key != GroupLabel {
			out.Labels[key] = name
		}
	}
	out.Labels[corev1.LabelHostname] = name
	return out
}

// findTemplate returns a node as a new machine of the group will have it, nil if that is not
// known. The newest one that is there tells best, then the spec, then the provider.
func (p *planner) findTemplate(g *group) *corev1.Node {
	var like *corev1.Node
	for _, m := range g.machines {
		if m.Phase == meshv1.MachineReady && isUsable(p.nodes[m.Node]) {
			like = p.nodes[m.Node]
		}
	}
	if like == nil && len(g.Spec.Template.Allocatable) > 0 {
		like = &corev1.Node{Status: corev1.NodeStatus{Allocatable: g.Spec.Template.Allocatable}}
	}
	if like = cmp.Or(like, g.Template); like == nil {
		return nil
	}
	n := renameNode(like, "template").DeepCopy()
	n.Spec.Taints = slices.DeleteFunc(n.Spec.Taints, func(t corev1.Taint) bool { // those of a moment
		return t.Key == drainTaint || strings.HasPrefix(t.Key, "node.kubernetes.io/") || strings.HasPrefix(t.Key, "node.cloudprovider.kubernetes.io/")
	})
	n.Labels[corev1.LabelOSStable] = cmp.Or(n.Labels[corev1.LabelOSStable], "linux")
	n.Labels[corev1.LabelArchStable] = cmp.Or(n.Labels[corev1.LabelArchStable], runtime.GOARCH)
	if _, ok := n.Status.Allocatable[corev1.ResourcePods]; !ok && n.Status.Allocatable != nil {
		n.Status.Allocatable[corev1.ResourcePods] = *resource.NewQuantity(110, resource.DecimalSI)
	}
	for _, name := range slices.Sorted(maps.Keys(p.nodes)) { // it will run the program that the others run
		if len(n.Status.DeclaredFeatures) == 0 {
			n.Status.DeclaredFeatures = p.nodes[name].Status.DeclaredFeatures
		}
	}
	applyTemplate(n, g)
	return n
}

func (p *planner) addMachines(g *group, n int32, why string) {
	if n = min(n, maxCreating-p.creating); n <= 0 {
		return
	}
	p.creating += n
	for range n {
		m := &meshv1.Machine{Name: g.Name + "-" + p.Suffix(), Phase: meshv1.MachineComing, Since: p.timestamp()}
		g.machines, g.plan.Calls = append(g.machines, m), append(g.plan.Calls, Call{Create, *m})
	}
	g.recordEvent(g.NodeGroup, false, "ScaledUpGroup", "adding %d machine(s), %d in total, for %s", n, g.size(), why)
}
