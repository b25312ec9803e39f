// Package plan decides what the cluster autoscaler does: which node groups grow, which
// machines go, and the next step of each machine.
//
// Its invariant: it is pure, and all that it remembers is in the status of the groups. No
// machine that has joined is deleted before the mesh has agreed to lose it.
package plan

import (
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	meshv1 "skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/controllers/pods"
)

// GroupLabel names the group of a node, which has been given the labels and taints of its template.
const GroupLabel = "mesh.skein.dev/node-group"

// Simulation is a cluster in which nodes and pods are tried out by the scheduler's rules.
type Simulation interface {
	// SetNode adds a node, with the pods that are set on it.
	SetNode(n *corev1.Node)
	// RemoveNode takes a node away. Its pods count again when it is set again.
	RemoveNode(name string)
	// SetPod counts a pod on a node and no longer on any other; with "" on none.
	SetPod(p *corev1.Pod, node string)
	// Judge returns a function that says why a node does not fit a pod that is on none,
	// "" if it does.
	Judge(p *corev1.Pod) func(node string) string
}

// Inventory is what a provider has of one group.
type Inventory struct {
	Instances []Instance
	// Min and Max are the provider's own bounds; a Max of 0 is none.
	Min, Max int32
	// Template is a node as a new machine would have it, nil if the provider does not tell.
	Template *corev1.Node
}

// Instance is a machine as its provider sees it.
type Instance struct {
	ID       string
	Deleting bool
	Failure  string // why it does not come
}

// Group is a node group, with its defaults, and what is known of it beyond its status.
type Group struct {
	*meshv1.NodeGroup
	Inventory
	// Problem is why there is no inventory.
	Problem string
	// Busy are the machines, by name, for which a call is under way.
	Busy map[string]bool
	// Results are the calls that have ended since the status was written, by machine.
	Results map[string]Result
	// UnreadyFor is how long the caller has itself seen machines Unready, by name. Time in which
	// nobody looked, or by which a clock has jumped, must not count against them.
	UnreadyFor map[string]time.Duration
}

// Verb names a call to the provider or the mesh. All can be repeated but Create.
type Verb string

// The calls, in the order of a machine's life.
const (
	Create Verb = "create" // the provider makes it
	Leave  Verb = "leave"  // if it answers, it leaves the mesh in order
	Delete Verb = "delete" // the provider deletes it
	Forget Verb = "forget" // it is off: what the mesh still has of it goes
)

// Call is something to do for a machine that may take minutes.
type Call struct {
	Verb    Verb
	Machine meshv1.Machine
}

// Result says how a call has ended.
type Result struct {
	Verb Verb
	Err  error
}

// Cluster is all that is decided on.
type Cluster struct {
	Groups     []Group        // the oldest first
	Nodes      []*corev1.Node // the oldest first
	Pods       []*corev1.Pod
	DaemonSets []*appsv1.DaemonSet
	Budgets    []*policyv1.PodDisruptionBudget
	Volumes    []*corev1.PersistentVolume
	// NewSimulation returns one without nodes and pods.
	NewSimulation func() Simulation
	// CheckQuorum returns why the mesh cannot do without a peer now, nil if it can.
	CheckQuorum func(node string) error
	// CheckSnapshots returns nil if it is sure that no snapshot is on a node's disk.
	CheckSnapshots func(node string) error
	// Suffix returns what tells a new machine from all others.
	Suffix func() string
	Now    time.Time
}

// Plan is what to do now.
type Plan struct {
	Groups []*GroupPlan // in the order of the cluster's
	// Nodes are to be written: they have other labels or taints.
	Nodes []*corev1.Node
	// Unhelped says of the pods for which no group grows why not.
	Unhelped map[*corev1.Pod]string
}

// GroupPlan is what to do for one group, if its status could be written.
type GroupPlan struct {
	Status meshv1.NodeGroupStatus
	Calls  []Call
	Evict  []*corev1.Pod
	Events []Event
}

// Event is something that users are told.
type Event struct {
	About           runtime.Object
	Warning         bool
	Reason, Message string
}

// planner holds one decision.
type planner struct {
	Cluster
	groups     []*group
	nodes      map[string]*corev1.Node
	podsOn     map[string][]*corev1.Pod // that have not terminated, by node
	claimed    map[string]bool          // nodes of which the machine is known
	simulation Simulation               // made when it is first needed
	places     []string                 // the nodes in it that take pods, in the order in which they are filled
	wanted     map[string]bool          // nodes on which pods that wait will run
	imagined   int                      // counts the nodes that are only in the simulation
	daemons    map[string][]*corev1.Pod // the pods that DaemonSets would have on these
	creating   int32                    // counts the calls of Create that are under way or planned
}

// group is a group while it is decided on.
type group struct {
	Group
	plan     *GroupPlan
	machines []*meshv1.Machine
	failure  string // why the backoff began in this round
}

// Decide returns what to do now.
func Decide(c Cluster) Plan {
	p := &planner{Cluster: c, nodes: map[string]*corev1.Node{}, podsOn: map[string][]*corev1.Pod{}, claimed: map[string]bool{}, wanted: map[string]bool{}}
	p.daemons = map[string][]*corev1.Pod{}
	for _, n := range c.Nodes {
		p.nodes[n.Name] = n
	}
	for _, pod := range c.Pods {
		if !pods.Finished(pod) {
			p.podsOn[pod.Spec.NodeName] = append(p.podsOn[pod.Spec.NodeName], pod)
		}
	}
	var out Plan
	for _, given := range c.Groups {
		g := &group{Group: given, plan: &GroupPlan{Status: *given.Status.DeepCopy()}}
		if s := &g.plan.Status; s.ObservedGeneration != g.Generation { // somebody has mended it, perhaps
			s.ObservedGeneration, s.Failures, s.BackoffUntil = g.Generation, 0, nil
		}
		p.matchMachines(g)
		p.groups, out.Groups = append(p.groups, g), append(out.Groups, g.plan)
	}
	for _, g := range p.groups {
		g.machines = slices.DeleteFunc(g.machines, func(m *meshv1.Machine) bool { return p.advanceMachine(g, m) })
	}
	out.Unhelped = p.scaleUp()
	p.scaleDown()
	for _, g := range p.groups {
		p.completeStatus(g)
	}
	out.Nodes = p.listNodeChanges()
	return out
}

// ensureSimulation returns the simulation, which begins as the cluster is.
func (p *planner) ensureSimulation() Simulation {
	if p.simulation != nil {
		return p.simulation
	}
	p.simulation = p.NewSimulation()
	passing := map[string]bool{} // nodes that are not yet, or no longer, what they seem
	for _, g := range p.groups {
		for _, m := range g.machines {
			passing[m.Node] = m.Phase != meshv1.MachineReady
		}
	}
	for _, n := range p.Nodes {
		p.simulation.SetNode(n)
		for _, pod := range p.podsOn[n.Name] {
			p.simulation.SetPod(pod, n.Name)
		}
		if !passing[n.Name] && isUsable(n) {
			p.places = append(p.places, n.Name)
		}
	}
	return p.simulation
}

// placePod puts a pod on the first of the nodes that fits, and returns that; "" if none does.
func (p *planner) placePod(pod *corev1.Pod, nodes []string) string {
	judge := p.simulation.Judge(pod)
	for _, name := range nodes {
		if judge(name) == "" {
			p.simulation.SetPod(pod, name)
			return name
		}
	}
	return ""
}

func (g *group) recordEvent(about runtime.Object, warning bool, reason, format string, args ...any) {
	g.plan.Events = append(g.plan.Events, Event{About: about, Warning: warning, Reason: reason, Message: fmt.Sprintf(format, args...)})
}

// countMachines returns how many machines are in one of the phases.
func (g *group) countMachines(phases ...meshv1.MachinePhase) (n int32) {
	for _, m := range g.machines {
		if slices.Contains(phases, m.Phase) {
			n++
		}
	}
	return n
}

// size returns the number of machines that are to stay.
func (g *group) size() int32 {
	return g.countMachines(meshv1.MachineComing, meshv1.MachineUnregistered, meshv1.MachineReady, meshv1.MachineUnready)
}

func (g *group) minSize() int32 { return max(g.Spec.MinSize, g.Min) }

// countHeadroom returns how many machines may be added. Those that go count until they are gone.
func (g *group) countHeadroom() int32 {
	most := g.Spec.MaxSize
	if g.Max > 0 {
		most = min(most, g.Max)
	}
	return max(most-int32(len(g.machines)), 0)
}

func (p *planner) timestamp() metav1.Time { return metav1.NewTime(p.Now).Rfc3339Copy() }
