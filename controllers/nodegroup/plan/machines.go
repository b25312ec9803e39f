package plan

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/component"
	meshv1 "skein.dev/skein/api/mesh/v1alpha1"
)

const (
	// drainTaint keeps pods off a node that goes; it is upstream's.
	drainTaint = "ToBeDeletedByClusterAutoscaler"
	// After a machine has not come the group waits so long, twice as long each time.
	firstBackoff, longestBackoff = 5 * time.Minute, 30 * time.Minute
	// deleteAgain is how long a provider may go on listing a machine before it is asked again.
	deleteAgain = 3 * time.Minute
	// AbleToScaleUp is the type of a group's condition.
	AbleToScaleUp = "AbleToScaleUp"
)

// matchMachines joins the machines of the status with the provider's instances, and these with
// nodes. Which nodes are a group's is the provider's word alone: neither who writes the group
// nor a node that labels itself has a say.
func (p *planner) matchMachines(g *group) {
	for _, m := range g.plan.Status.Machines {
		if m.Phase == meshv1.MachineComing && g.Results[m.Name].Err != nil && m.ID != m.Name {
			m.ID, m.Node = "", "" // that was a guess: the instance is likelier another's
		}
		g.machines = append(g.machines, &m)
	}
	var strangers []Instance
	for _, in := range g.Instances {
		if i := slices.IndexFunc(g.machines, func(m *meshv1.Machine) bool { return m.ID == in.ID || m.ID == "" && m.Name == in.ID }); i >= 0 {
			g.machines[i].ID = in.ID
		} else if !in.Deleting {
			strangers = append(strangers, in)
		}
	}
	for _, in := range strangers { // most providers choose names themselves
		if i := slices.IndexFunc(g.machines, func(m *meshv1.Machine) bool { return IsAwaited(m) && g.Results[m.Name].Err == nil }); i >= 0 {
			g.machines[i].ID = in.ID
		} else if !slices.ContainsFunc(g.machines, func(m *meshv1.Machine) bool { return m.ID == in.ID }) {
			g.machines = append(g.machines, &meshv1.Machine{Name: in.ID, ID: in.ID, Phase: meshv1.MachineUnregistered, Since: p.timestamp()})
		}
	}
	for _, m := range g.machines {
		if g.findInstance(m) != nil {
			if n := p.findNode(m.ID); n != nil {
				m.Node = n.Name
			} else if p.nodes[m.Node] != nil {
				m.Node = "" // the name is another machine's
			}
		}
		p.claimed[m.Node] = true
	}
}

// IsAwaited reports whether a machine was asked for and its provider has not listed it yet.
func IsAwaited(m *meshv1.Machine) bool { return m.ID == "" && m.Phase == meshv1.MachineComing }

// PeerName returns a machine's name in the mesh, which it may have joined without getting as far as a Node.
func PeerName(m *meshv1.Machine) string { return cmp.Or(m.Node, path.Base(cmp.Or(m.ID, m.Name))) }

// isForeign reports whether a machine of the status names a node that the provider neither lists
// nor has listed as the group's.
func (p *planner) isForeign(g *group, m *meshv1.Machine) bool {
	n := p.nodes[PeerName(m)]
	return n != nil && n.Labels[GroupLabel] != g.Name && g.findInstance(m) == nil
}

// findNode returns the node whose name an instance's ID ends in, or else the oldest that has it as its providerID.
func (p *planner) findNode(id string) *corev1.Node {
	if n := p.nodes[path.Base(id)]; n != nil && !p.claimed[n.Name] {
		return n
	}
	if i := slices.IndexFunc(p.Nodes, func(n *corev1.Node) bool { return n.Spec.ProviderID == id && !p.claimed[n.Name] }); i >= 0 {
		return p.Nodes[i]
	}
	return nil
}

func (g *group) findInstance(m *meshv1.Machine) *Instance {
	if i := slices.IndexFunc(g.Instances, func(in Instance) bool { return in.ID == m.ID }); i >= 0 {
		return &g.Instances[i]
	}
	return nil
}

// isUsable reports whether a node is ready and the scheduler knows it.
func isUsable(n *corev1.Node) bool {
	return n != nil && component.IsReady(n) && !hasTaint(n, corev1.TaintNodeNotReady)
}

func hasTaint(n *corev1.Node, key string) bool {
	return slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.Key == key })
}

func (p *planner) setPhase(m *meshv1.Machine, phase meshv1.MachinePhase, message string) {
	if m.Phase != phase {
		m.Phase, m.Since, m.UnneededSince = phase, p.timestamp(), nil
	}
	m.Message = message
}

// advanceMachine takes a machine's next step, and reports whether it is gone.
//
//	Coming → Ready ⇄ Unready            Unregistered → Ready
//	  │        ⇅        ⇅
//	  │     Draining → Leaving → Deleting → gone
//	  └─ does not come ─┘
func (p *planner) advanceMachine(g *group, m *meshv1.Machine) (gone bool) {
	node, listed := p.nodes[m.Node], g.findInstance(m) != nil
	if g.Problem != "" || m.Phase == meshv1.MachineDraining && (node == nil || !listed) {
		if m.Phase == meshv1.MachineDraining {
			p.setPhase(m, meshv1.MachineReady, "")
		}
		return false
	}
	if m.Phase != meshv1.MachineComing && p.isForeign(g, m) {
		return true
	}
	switch m.Phase {
	case meshv1.MachineComing:
		p.awaitMachine(g, m)
	case meshv1.MachineDraining:
		p.drainMachine(g, m)
	case meshv1.MachineLeaving:
		p.leaveMesh(g, m)
	case meshv1.MachineDeleting:
		return p.deleteMachine(g, m)
	default:
		switch {
		case node == nil && !listed:
			return true
		case node == nil:
			p.setPhase(m, meshv1.MachineUnregistered, "no node has this machine's name, or its ID as providerID")
		case isUsable(node):
			p.setPhase(m, meshv1.MachineReady, m.Message)
		default:
			p.setPhase(m, meshv1.MachineUnready, m.Message)
		}
	}
	return false
}

// awaitMachine waits for a machine that was asked for, and gives it up if it does not come.
func (p *planner) awaitMachine(g *group, m *meshv1.Machine) {
	node, in := p.nodes[m.Node], g.findInstance(m)
	late := p.Now.Sub(m.Since.Time) >= g.Spec.ProvisionTimeout.Duration
	var why string
	switch result := g.Results[m.Name]; {
	case isUsable(node) && (late || node.Labels[GroupLabel] == g.Name):
		p.setPhase(m, meshv1.MachineReady, "")
		g.plan.Status.Failures = 0
		g.recordEvent(g.NodeGroup, false, "MachineReady", "machine %s is ready as node %s", m.Name, m.Node)
		return
	case isUsable(node): // it gets its labels now
		return
	case result.Err != nil:
		why = result.Err.Error()
	case in != nil && in.Failure != "":
		why = in.Failure
	case late && !g.Busy[m.Name]:
		why = fmt.Sprintf("it was not ready within %v", g.Spec.ProvisionTimeout.Duration)
	default:
		if g.Busy[m.Name] {
			p.creating++
		}
		return
	}
	g.recordEvent(g.NodeGroup, true, "FailedToScaleUpGroup", "machine %s failed to join: %s", m.Name, why)
	if s := &g.plan.Status; s.BackoffUntil == nil || !p.Now.Before(s.BackoffUntil.Time) {
		s.BackoffUntil = new(metav1.NewTime(p.timestamp().Add(min(firstBackoff<<min(max(s.Failures, 0), 4), longestBackoff))))
		s.Failures, g.failure = s.Failures+1, why
	}
	if node != nil { // it may have worked while nobody looked: it goes as others that are not ready do
		p.setPhase(m, meshv1.MachineUnready, why)
		return
	}
	if p.isForeign(g, m) {
		p.setPhase(m, meshv1.MachineUnregistered, why)
		return
	}
	// A node that nobody knows the machine of may be this one's, with a vote in the store.
	if i := slices.IndexFunc(p.Nodes, func(n *corev1.Node) bool { return !p.claimed[n.Name] && !n.CreationTimestamp.Before(&m.Since) }); i >= 0 {
		p.setPhase(m, meshv1.MachineUnregistered, "")
		g.recordEvent(g.NodeGroup, true, "Unregistered", "machine %s is not deleted, because it may be node %s: a node must have its machine's name, or its machine's ID as providerID", m.Name, p.Nodes[i].Name)
		return
	}
	p.setPhase(m, meshv1.MachineLeaving, why)
	g.plan.Calls = append(g.plan.Calls, Call{Leave, *m})
}

// leaveMesh has the mesh let go of the machine. If it does not, the machine stays. Every
// deletion passes here, so here is the last look for data.
func (p *planner) leaveMesh(g *group, m *meshv1.Machine) {
	var hold string
	if node := p.nodes[m.Node]; node != nil {
		hold = cmp.Or(p.findHold(g, node), p.findPodWithData(node))
	}
	switch result := g.Results[m.Name]; {
	case g.Busy[m.Name]:
	case hold != "":
		p.keepMachine(g, m, hold)
	case result.Verb != Leave && g.findInstance(m) == nil && isUsable(p.nodes[m.Node]): // it is not the group's
		p.setPhase(m, meshv1.MachineReady, "")
	case result.Verb != Leave:
		g.plan.Calls = append(g.plan.Calls, Call{Leave, *m})
	case result.Err != nil:
		p.keepMachine(g, m, result.Err.Error())
	default:
		p.setPhase(m, meshv1.MachineDeleting, "")
		if m.ID == "" || g.findInstance(m) != nil {
			g.plan.Calls = append(g.plan.Calls, Call{Delete, *m})
		}
	}
}

// keepMachine gives up a machine's removal; the times before the next begin anew.
func (p *planner) keepMachine(g *group, m *meshv1.Machine, why string) {
	g.recordEvent(g.NodeGroup, true, "ScaleDownFailed", "machine %s is not removed: %s", m.Name, why)
	if isUsable(p.nodes[m.Node]) {
		p.setPhase(m, meshv1.MachineReady, why)
	} else {
		p.setPhase(m, meshv1.MachineUnready, why)
	}
}

// deleteMachine waits until the provider no longer has the machine. Only then it is sure that
// one which did not answer runs no pods, and the mesh may start them elsewhere.
func (p *planner) deleteMachine(g *group, m *meshv1.Machine) (gone bool) {
	result, in := g.Results[m.Name], g.findInstance(m)
	if result.Err != nil {
		m.Since, m.Message = p.timestamp(), result.Err.Error()
		g.recordEvent(g.NodeGroup, true, "ScaleDownFailed", "%s machine %s: %v", result.Verb, m.Name, result.Err)
	}
	due := p.Now.Sub(m.Since.Time) >= deleteAgain
	switch {
	case g.Busy[m.Name]:
	case result.Verb == Forget && result.Err == nil:
		g.recordEvent(g.NodeGroup, false, "MachineDeleted", "machine %s is gone", m.Name)
		return true
	case in != nil && due && !in.Deleting:
		// By way of the mesh: it may have joined late.
		p.setPhase(m, meshv1.MachineLeaving, m.Message)
		p.leaveMesh(g, m)
	case in == nil && (m.Message == "" || due):
		g.plan.Calls = append(g.plan.Calls, Call{Forget, *m})
	}
	return false
}

// completeStatus writes the machines and the condition into the status.
func (p *planner) completeStatus(g *group) {
	s := &g.plan.Status
	s.Machines, s.Size, s.Ready = nil, g.size(), g.countMachines(meshv1.MachineReady)
	for _, m := range g.machines {
		s.Machines = append(s.Machines, *m)
	}
	if s.BackoffUntil != nil && !p.Now.Before(s.BackoffUntil.Time) {
		s.BackoffUntil = nil
	}
	c := metav1.Condition{Type: AbleToScaleUp, Status: metav1.ConditionFalse, ObservedGeneration: g.Generation, LastTransitionTime: p.timestamp()}
	if c.Reason, c.Message = p.findObstacle(g); c.Reason == "" {
		c.Status, c.Reason = metav1.ConditionTrue, "Possible"
	}
	was := meta.FindStatusCondition(s.Conditions, AbleToScaleUp)
	if g.Problem != "" && (was == nil || was.Reason != c.Reason) {
		g.recordEvent(g.NodeGroup, true, c.Reason, "%s", c.Message)
	}
	meta.SetStatusCondition(&s.Conditions, c)
}

// findObstacle returns why no pod makes the group grow, "" if one can.
func (p *planner) findObstacle(g *group) (reason, message string) {
	switch s := &g.plan.Status; {
	case g.Problem != "":
		return "ProviderFailed", g.Problem
	case s.BackoffUntil != nil && p.Now.Before(s.BackoffUntil.Time):
		if was := meta.FindStatusCondition(g.Status.Conditions, AbleToScaleUp); g.failure == "" && was != nil && was.Reason == "Backoff" {
			return was.Reason, was.Message
		}
		return "Backoff", "in backoff after failed scale-up: " + cmp.Or(g.failure, "a machine failed to join")
	case g.countHeadroom() == 0:
		return "MaxSizeReached", "max node group size reached"
	case p.findTemplate(g) == nil:
		return "NoTemplate", "it has no ready node, and spec.template.allocatable does not specify the size of one"
	}
	return "", ""
}

// listNodeChanges returns the nodes that lack their template's labels and taints, and those
// that have the taint of draining, or lack it, wrongly.
func (p *planner) listNodeChanges() (changed []*corev1.Node) {
	groupOf, going := map[string]*group{}, map[string]bool{}
	for _, g := range p.groups {
		for _, m := range g.machines {
			if g.findInstance(m) != nil {
				groupOf[m.Node] = g
			}
			going[m.Node] = m.Phase == meshv1.MachineDraining || m.Phase == meshv1.MachineLeaving || m.Phase == meshv1.MachineDeleting
		}
	}
	for _, was := range p.Nodes {
		g := groupOf[was.Name]
		if g == nil && was.Labels[GroupLabel] == "" {
			continue
		}
		n := was.DeepCopy()
		if g != nil && n.Labels[GroupLabel] != g.Name {
			applyTemplate(n, g)
		}
		if !going[n.Name] {
			n.Spec.Taints = slices.DeleteFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.Key == drainTaint })
		} else if g != nil && !hasTaint(n, drainTaint) {
			n.Spec.Taints = append(n.Spec.Taints, corev1.Taint{Key: drainTaint, Value: fmt.Sprint(p.Now.Unix()), Effect: corev1.TaintEffectNoSchedule})
		}
		if !maps.Equal(n.Labels, was.Labels) || !equality.Semantic.DeepEqual(n.Spec.Taints, was.Spec.Taints) {
			changed = append(changed, n)
		}
	}
	return changed
}

func applyTemplate(n *corev1.Node, g *group) {
	metav1.SetMetaDataLabel(&n.ObjectMeta, GroupLabel, "")
	maps.Copy(n.Labels, g.Spec.Template.Labels)
	n.Labels[GroupLabel] = g.Name
	for _, t := range g.Spec.Template.Taints {
		n.Spec.Taints = append(slices.DeleteFunc(n.Spec.Taints, func(have corev1.Taint) bool { return have.MatchTaint(&t) }), t)
	}
}
