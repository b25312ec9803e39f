package topology

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/kubelet/lifecycle"
)

// Provider hands out a resource that lies on NUMA nodes (upstream: hint provider). ListHints and
// Allocate are called for one pod at a time, while it is admitted, and for its containers in the
// order in which they start. They are not called for a pod that an earlier kubelet has started.
type Provider interface {
	// ListHints returns, for each resource, where the container's request has room; that of the
	// whole pod if c is nil. A resource that may lie anywhere has no entry, one that has room
	// nowhere an empty list.
	ListHints(pod *corev1.Pod, c *corev1.Container) map[corev1.ResourceName][]Hint
	// Allocate gives the container its share, on these nodes as far as possible; anywhere if
	// there are none. An error rejects the pod, for the reason of a [Refusal] if it is one.
	Allocate(ctx context.Context, pod *corev1.Pod, c *corev1.Container, nodes Mask) error
	// Release takes back all that the pod has: it was rejected, has ended or is gone. It is called
	// at any time, repeatedly, and also for pods that have nothing.
	Release(uid types.UID)
}

// Refusal is an error of a provider that has a reason of its own for the pod's status.
type Refusal struct{ Reason, Message string }

// Error returns the message.
func (r *Refusal) Error() string { return r.Message }

// Policy says how well the resources of a container must be aligned.
type Policy string

// The values of topologyManagerPolicy.
const (
	None           Policy = "none"             // each provider chooses by itself
	BestEffort     Policy = "best-effort"      // as well as possible
	Restricted     Policy = "restricted"       // on as few nodes as an idle machine would need
	SingleNUMANode Policy = "single-numa-node" // on one node
)

// Config of an [Aligner]. The zero value aligns nothing.
type Config struct {
	Policy Policy
	// Scope is "container", the default, or "pod": all its containers get the same nodes.
	Scope string
	// Options are prefer-closest-numa-nodes and max-allowable-numa-nodes.
	Options map[string]string
	// Machine is needed unless the policy is None.
	Machine Machine
}

// Aligner admits pods to the resources of its providers.
type Aligner struct {
	cfg           Config
	preferClosest bool
	providers     []Provider
}

// defaultMaxNodes bounds the machine's NUMA nodes: each further one doubles the number of hints.
const defaultMaxNodes = 8

// NewAligner checks the configuration. Providers allocate in the order given.
func NewAligner(cfg Config, providers ...Provider) (*Aligner, error) {
	cfg.Policy = cmp.Or(cfg.Policy, None)
	if !slices.Contains([]Policy{None, BestEffort, Restricted, SingleNUMANode}, cfg.Policy) {
		return nil, fmt.Errorf("topologyManagerPolicy: %q is not none, best-effort, restricted or single-numa-node", cfg.Policy)
	}
	if !slices.Contains([]string{"", "container", "pod"}, cfg.Scope) {
		return nil, fmt.Errorf("topologyManagerScope: %q is not container or pod", cfg.Scope)
	}
	a, maxNodes := &Aligner{cfg: cfg, providers: providers}, defaultMaxNodes
	for name, value := range cfg.Options {
		var err error
		switch name {
		case "prefer-closest-numa-nodes":
			a.preferClosest, err = strconv.ParseBool(value)
		case "max-allowable-numa-nodes":
			maxNodes, err = strconv.Atoi(value)
		default:
			err = errors.New("no such option")
		}
		if err != nil {
			return nil, fmt.Errorf("topologyManagerPolicyOptions: %s: %w", name, err)
		}
	}
	if n := len(cfg.Machine.Nodes); cfg.Policy != None && n > maxNodes {
		return nil, fmt.Errorf("topologyManagerPolicy: the machine has %d NUMA nodes, max-allowable-numa-nodes is %d", n, maxNodes)
	}
	return a, nil
}

// Admit has all providers allocate for the pod, and returns why the node rejects it, or nil.
func (a *Aligner) Admit(ctx context.Context, pod *corev1.Pod) *lifecycle.Rejection {
	a.Release(pod.UID) // what it got from a kubelet that was killed before it could start it
	err := a.allocatePod(ctx, pod)
	if err == nil {
		return nil
	}
	a.Release(pod.UID)
	r := &Refusal{Reason: "UnexpectedAdmissionError", Message: fmt.Sprintf("Allocate failed due to %v, which is unexpected", err)}
	errors.As(err, &r)
	return &lifecycle.Rejection{Reason: r.Reason, Message: "Pod was rejected: " + r.Message}
}

// Release has all providers take back what the pod has.
func (a *Aligner) Release(uid types.UID) {
	for _, p := range a.providers {
		p.Release(uid)
	}
}

// allocatePod allocates for one container after the other: each sees what those before it left.
func (a *Aligner) allocatePod(ctx context.Context, pod *corev1.Pod) error {
	var nodes Mask
	var err error
	if a.cfg.Scope == "pod" {
		if nodes, err = a.chooseNodes(pod, nil); err != nil {
			return err
		}
	}
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		if a.cfg.Scope != "pod" {
			if nodes, err = a.chooseNodes(pod, &c); err != nil {
				return err
			}
		}
		for _, p := range a.providers {
			if err := p.Allocate(ctx, pod, &c, nodes); err != nil {
				return err
			}
		}
	}
	return nil
}

// chooseNodes returns the nodes for a container, or for the whole pod if c is nil. It fails if
// the policy does not accept the best that there are.
func (a *Aligner) chooseNodes(pod *corev1.Pod, c *corev1.Container) (Mask, error) {
	if a.cfg.Policy == None {
		return 0, nil
	}
	var resources [][]Hint
	for _, p := range a.providers {
		for _, hints := range p.ListHints(pod, c) {
			resources = append(resources, hints)
		}
	}
	best := a.mergeHints(resources)
	if !best.Preferred && a.cfg.Policy != BestEffort {
		return 0, &Refusal{Reason: "TopologyAffinityError", Message: "Resources cannot be allocated with Topology locality"}
	}
	return best.Nodes, nil
}

// mergeHints returns the best hint that all resources have in common.
func (a *Aligner) mergeHints(resources [][]Hint) Hint {
	common := []Hint{{Preferred: true}}
	needed := 0 // nodes, by the resource that needs the most
	for _, hints := range resources {
		if a.cfg.Policy == SingleNUMANode {
			hints = slices.DeleteFunc(slices.Clone(hints), func(h Hint) bool { return h.Nodes.Count() > 1 })
		}
		if len(hints) == 0 {
			hints = []Hint{{}}
		}
		narrowest := slices.MinFunc(hints, func(x, y Hint) int { return x.Nodes.Count() - y.Nodes.Count() })
		needed = max(needed, narrowest.Nodes.Count())
		common = intersectHints(common, hints)
	}
	if len(common) == 0 {
		return Hint{}
	}
	return slices.MinFunc(common, func(x, y Hint) int {
		return cmp.Or(
			cmp.Compare(rankHint(x, needed), rankHint(y, needed)),
			cmp.Compare(a.sumDistances(x.Nodes), a.sumDistances(y.Nodes)),
			cmp.Compare(x.Nodes, y.Nodes))
	})
}

// rankHint orders hints by their width, the best lowest: the preferred ones; then those with as
// many nodes as are needed, or the next fewer; then wider ones.
func rankHint(h Hint, needed int) int {
	switch n := h.Nodes.Count(); {
	case h.Preferred:
		return n
	case n <= needed:
		return 2*maskWidth - n
	default:
		return 2*maskWidth + n
	}
}

// sumDistances returns how far the nodes are from each other, or 0 if that does not count.
func (a *Aligner) sumDistances(m Mask) int {
	if !a.preferClosest {
		return 0
	}
	sum := 0
	for _, from := range a.cfg.Machine.Nodes {
		for to, distance := range from.Distances {
			if m.Has(from.ID) && m.Has(to) {
				sum += distance
			}
		}
	}
	return sum
}
