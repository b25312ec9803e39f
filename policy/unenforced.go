package policy

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	corelisters "k8s.io/client-go/listers/core/v1"

	"skein.dev/skein/api/component"
	"skein.dev/skein/network/filter"
)

// ErrUnenforced is why a pod does not start on a machine whose Kernel is an Unenforced.
var ErrUnenforced = errors.New("a NetworkPolicy isolates the pod, but this machine cannot enforce it because it forwards Services in user space: " +
	"run the pod on another machine, or start this peer with another --proxy-mode")

// Unenforced is the Kernel of a machine on which policies do not hold in full. It keeps that from
// going unnoticed: a pod that is to be isolated does not start, and one that runs gets an event.
type Unenforced struct {
	kit    component.Kit
	kernel Kernel
	pods   corelisters.PodLister

	mu       sync.Mutex // guards the field below
	isolated map[netip.Addr]bool
}

// NewUnenforced returns a Kernel that passes the rules on to partial, which enforces what it can
// of them and may be nil.
func NewUnenforced(kit component.Kit, partial Kernel) *Unenforced {
	if partial == nil {
		partial = noKernel{}
	}
	return &Unenforced{kit: kit, kernel: partial, pods: kit.Informers.Core().V1().Pods().Lister()}
}

// Admit returns ErrUnenforced if the pod is to be isolated. It is asked after [Enforcer.Isolate].
func (u *Unenforced) Admit(pod *corev1.Pod) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if hasAddress(pod, u.isolated) {
		return ErrUnenforced
	}
	return nil
}

// Apply implements [Kernel].
func (u *Unenforced) Apply(ctx context.Context, rules filter.Ruleset) error {
	isolated, added := map[netip.Addr]bool{}, map[netip.Addr]bool{}
	u.mu.Lock()
	for a := range rules.Pods {
		if isolated[a] = true; !u.isolated[a] {
			added[a] = true
		}
	}
	u.isolated = isolated
	u.mu.Unlock()
	if len(added) > 0 && u.kit.Recorder != nil {
		all, _ := u.pods.List(labels.Everything()) // an informer's lister does not fail
		for _, pod := range all {
			if pod.Spec.NodeName == string(u.kit.Peer) && hasAddress(pod, added) {
				u.kit.Recorder.Eventf(pod, nil, corev1.EventTypeWarning, "NetworkPolicyNotEnforced", "Isolating", "%s", ErrUnenforced)
			}
		}
	}
	return u.kernel.Apply(ctx, rules)
}

func hasAddress(pod *corev1.Pod, among map[netip.Addr]bool) bool {
	return slices.ContainsFunc(pod.Status.PodIPs, func(ip corev1.PodIP) bool {
		a, err := netip.ParseAddr(ip.IP)
		return err == nil && among[a]
	})
}

// Forget implements [Kernel].
func (u *Unenforced) Forget() { u.kernel.Forget() }

// Watch implements [Kernel].
func (u *Unenforced) Watch(ctx context.Context, lost func()) error { return u.kernel.Watch(ctx, lost) }

// Clean implements [Kernel].
func (u *Unenforced) Clean(ctx context.Context) error { return u.kernel.Clean(ctx) }

// noKernel is a Kernel that filters nothing.
type noKernel struct{}

func (noKernel) Apply(context.Context, filter.Ruleset) error { return nil }
func (noKernel) Forget()                                     {}
func (noKernel) Clean(context.Context) error                 { return nil }

func (noKernel) Watch(ctx context.Context, _ func()) error {
	<-ctx.Done()
	return nil
}
