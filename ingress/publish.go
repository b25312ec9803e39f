package ingress

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/status"
	"skein.dev/skein/ingress/feed"
	"skein.dev/skein/ingress/gateway"
	"skein.dev/skein/ingress/route"
	"skein.dev/skein/internal/lib/backoff"
)

const (
	// writeWithin bounds one request to the API.
	writeWithin = 10 * time.Second
	// A write that has failed is tried again after a pause that grows from the first to the last.
	firstPause, lastPause = 500 * time.Millisecond, 30 * time.Second
)

// served is what this peer serves now. It is never changed.
type served struct {
	gateways []*route.Gateway
	ports    map[feed.PortKey]int // the machine's, for those of the Gateways
	updates  []gateway.Update
	objects  map[feed.Key]gateway.Object // that the Gateways were made of
	// onMachine says that the machine's ports serve Ingresses, among them the newIngresses.
	onMachine    bool
	newIngresses []string
	// complete says that gateways has all; before, no Service is deleted.
	complete bool
	// needsClass says that the GatewayClass of every mesh is to be made.
	needsClass bool
}

// publishState writes to the API until ctx ends: this peer's EndpointSlices, and on the first of the
// peers Services and statuses. It runs apart, so that no request waits for the API.
func (s *Server) publishState(ctx context.Context) {
	waiting := map[types.UID]time.Time{}
	pause := backoff.New(firstPause, lastPause)
	for {
		var members <-chan struct{}
		if s.cfg.View != nil {
			members = s.cfg.View.Changed()
		}
		var again <-chan time.Time
		s.unpublished.Take()
		if state := s.served.Load(); state != nil {
			waits, err := s.publishOnce(ctx, state, waiting)
			if err != nil {
				s.log.DebugContext(ctx, "cannot write the objects that Ingresses and Gateways need", "err", err, "retryAfter", pause.Current())
				again = time.After(pause.Next())
			} else {
				pause.Reset()
			}
			if waits {
				again = time.After(firstPause)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-s.unpublished.Wake():
		case <-members:
		case <-again:
		}
	}
}

// publishOnce reports whether statuses wait for other peers. waiting has since when, by Gateway.
func (s *Server) publishOnce(ctx context.Context, state *served, waiting map[types.UID]time.Time) (waits bool, err error) {
	var errs []error
	write := func(f func(context.Context) error) {
		ctx, cancel := context.WithTimeout(ctx, writeWithin)
		defer cancel()
		errs = append(errs, f(ctx))
	}
	peers := s.listServingPeers()
	if slices.Contains(peers, s.cfg.Kit.Peer) {
		write(func(ctx context.Context) error { return s.confirmIngresses(ctx, state) })
		for _, g := range state.gateways {
			write(func(ctx context.Context) error { return s.writeSlices(ctx, g, state.ports, true) })
		}
	}
	peers = slices.DeleteFunc(peers, func(p member.Name) bool { // it would neither write nor confirm
		n := s.findServingNode(p)
		return n != nil && hasFailingIngress(n)
	})
	if verified := s.cfg.Kit.ReplicaVerified; len(peers) == 0 || peers[0] != s.cfg.Kit.Peer {
		clear(waiting)
		return false, errors.Join(errs...)
	} else if verified != nil && !verified() {
		return len(state.gateways) > 0 || state.needsClass, errors.Join(errs...)
	}
	if state.needsClass {
		write(s.createClass)
	}
	for _, g := range state.gateways {
		write(func(ctx context.Context) error {
			return errors.Join(s.applyService(ctx, g), s.deleteStaleSlices(ctx, g))
		})
	}
	if state.complete {
		write(func(ctx context.Context) error { return s.deleteStaleServices(ctx, state.gateways) })
	}
	held := s.listUnconfirmed(state.gateways, peers, waiting)
	for _, u := range state.updates {
		if slices.ContainsFunc(u.After, func(g *route.Gateway) bool { return held[g.Owner.UID] }) {
			waits = true
		} else {
			write(func(ctx context.Context) error { return s.writeStatus(ctx, u.Object) })
		}
	}
	return waits, errors.Join(errs...)
}

// findServingNode returns the Node of a full peer if it is Ready, else nil.
func (s *Server) findServingNode(name member.Name) *corev1.Node {
	n, err := s.speaker.Nodes.Get(string(name))
	if err != nil || !component.IsReady(n) {
		return nil
	}
	if _, worker := n.Labels[member.WorkerLabel]; worker {
		return nil
	}
	return n
}

func hasFailingDisk(n *corev1.Node) bool {
	return slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.Key == member.DiskFailsTaint })
}

// hasFailingIngress reports whether a Node names the ingress among its parts that fail, as "part: why; part: why".
func hasFailingIngress(n *corev1.Node) bool {
	return slices.ContainsFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == status.PartsFailing && c.Status == corev1.ConditionTrue && strings.Contains("; "+c.Message, "; "+PartName+": ")
	})
}

// listServingPeers returns, by name, the full peers that follow changes: their daemon runs, and their
// replica does not stand still for want of a disk.
func (s *Server) listServingPeers() (out []member.Name) {
	if s.cfg.View == nil {
		return []member.Name{s.cfg.Kit.Peer}
	}
	for _, p := range s.cfg.View.Peers() {
		if n := s.findServingNode(p.Name); n != nil && !hasFailingDisk(n) && p.State == member.Alive && !p.Worker {
			out = append(out, p.Name)
		}
	}
	return out
}

// listUnconfirmed returns the Gateways whose present version some of the peers do not show yet, unless
// they have been waited for long enough. It keeps waiting up to date.
func (s *Server) listUnconfirmed(all []*route.Gateway, peers []member.Name, waiting map[types.UID]time.Time) map[types.UID]bool {
	held, unconfirmed := map[types.UID]bool{}, map[types.UID]bool{}
	for _, g := range all {
		uid := g.Owner.UID
		if len(g.Ports) == 0 || !slices.ContainsFunc(peers, func(p member.Name) bool { return !s.hasConfirmed(p, g) }) {
			continue
		}
		if unconfirmed[uid] = true; waiting[uid].IsZero() {
			waiting[uid] = time.Now()
		}
		held[uid] = time.Since(waiting[uid]) < ingressclass.ConfirmWithin
	}
	for uid := range waiting {
		if !unconfirmed[uid] {
			delete(waiting, uid)
		}
	}
	return held
}

// writeStatus writes the status of an object. One that has changed meanwhile is translated anew.
func (s *Server) writeStatus(ctx context.Context, obj gateway.Object) (err error) {
	if i, ok := obj.(*networkingv1.Ingress); ok {
		_, err = s.cfg.Kit.Client.NetworkingV1().Ingresses(i.Namespace).UpdateStatus(ctx, i, metav1.UpdateOptions{FieldManager: ingressclass.StatusManager})
	} else {
		var u unstructured.Unstructured
		if u.Object, err = runtime.DefaultUnstructuredConverter.ToUnstructured(obj); err == nil {
			resource := u.GroupVersionKind().GroupVersion().WithResource(gateway.NameResource(obj))
			_, err = s.cfg.Dynamic.Resource(resource).Namespace(obj.GetNamespace()).UpdateStatus(ctx, &u, metav1.UpdateOptions{FieldManager: ingressclass.Manager})
		}
	}
	if err != nil && !apierrors.IsConflict(err) && !apierrors.IsNotFound(err) {
		return fmt.Errorf("write status of %s/%s: %w", obj.GetNamespace(), obj.GetName(), err)
	}
	return nil
}

func (s *Server) createClass(ctx context.Context) error {
	resource := locateResource("gatewayclasses")
	_, err := s.cfg.Dynamic.Resource(resource).Create(ctx, &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": resource.GroupVersion().String(), "kind": "GatewayClass", "metadata": map[string]any{"name": gateway.ClassName},
		"spec": map[string]any{"controllerName": string(gateway.Controller)},
	}}, metav1.CreateOptions{FieldManager: ingressclass.Manager})
	if err != nil && !apierrors.IsAlreadyExists(err) {
		return fmt.Errorf("create GatewayClass: %w", err)
	}
	return nil
}
