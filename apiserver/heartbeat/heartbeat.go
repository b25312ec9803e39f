// Package heartbeat shows the Nodes of peers and their Leases as if their kubelets
// wrote all the time that they live.
//
// Its invariant: nobody writes a heartbeat of a peer. Gossip knows who lives, and
// an idle mesh writes nothing.
package heartbeat

import (
	"slices"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/status"
	"skein.dev/skein/apiserver/objects"
	"skein.dev/skein/apiserver/storage"
	"skein.dev/skein/internal/userfile"
)

// Heartbeats knows by the membership which peers live.
type Heartbeats struct {
	Members member.View // nil: Nodes and Leases are shown as stored
	Objects *objects.Reader
}

// renewEvery is the interval at which upstream's kubelet renews its Lease.
const renewEvery = 10 * time.Second

// LiveView returns what requests see of a resource instead of what is stored, nil
// for all but Nodes and Leases.
func (h *Heartbeats) LiveView(r schema.GroupResource) *storage.Live {
	switch {
	case h.Members == nil:
	case r == corev1.Resource("nodes"):
		return &storage.Live{Now: h.overlayNodeHeartbeats}
	case r == coordinationv1.SchemeGroupVersion.WithResource("leases").GroupResource():
		return &storage.Live{Now: h.overlayLeaseRenewals, Every: renewEvery}
	}
	return nil
}

func (h *Heartbeats) overlayNodeHeartbeats() func(runtime.Object) (runtime.Object, bool) {
	peers, now := h.Members.Peers(), time.Now()
	return func(obj runtime.Object) (runtime.Object, bool) {
		node, ok := obj.(*corev1.Node)
		if !ok {
			return obj, false
		}
		at := lastSeenAlive(member.Find(peers, node.Name), node, now)
		out := *node
		out.Status.Conditions = slices.Clone(node.Status.Conditions)
		for i := range out.Status.Conditions {
			if c := &out.Status.Conditions[i]; hasPeerHeartbeat(c.Type) && at.After(c.LastHeartbeatTime.Time) {
				c.LastHeartbeatTime = metav1.NewTime(at)
			}
		}
		return &out, false // as elsewhere, watches learn from Leases who lives
	}
}

func (h *Heartbeats) overlayLeaseRenewals() func(runtime.Object) (runtime.Object, bool) {
	peers, now := h.Members.Peers(), time.Now()
	return func(obj runtime.Object) (runtime.Object, bool) {
		lease, ok := obj.(*coordinationv1.Lease)
		if !ok || lease.Namespace != corev1.NamespaceNodeLease {
			return obj, false
		}
		found, err := h.Objects.Peek("/nodes", "", lease.Name)
		node, ok := found.(*corev1.Node)
		if err != nil || !ok {
			return obj, false
		}
		at := lastSeenAlive(member.Find(peers, lease.Name), node, now)
		if t := lease.Spec.RenewTime; t != nil && !at.After(t.Time) {
			return obj, false
		}
		out := *lease
		out.Spec.RenewTime = &metav1.MicroTime{Time: at}
		return &out, at.Equal(now)
	}
}

// hasPeerHeartbeat reports whether peers keep a condition of their Nodes
// themselves. Others have heartbeats of their own.
func hasPeerHeartbeat(t corev1.NodeConditionType) bool {
	return slices.Contains([]corev1.NodeConditionType{
		corev1.NodeReady, corev1.NodeMemoryPressure, corev1.NodeDiskPressure, corev1.NodePIDPressure,
		corev1.NodeNetworkUnavailable, status.PartsFailing, userfile.NotUsedCondition,
	}, t)
}

// lastSeenAlive is when the peer of a node was last known to live; zero if the
// membership cannot tell. Once a node is declared lost its own condition says
// it, to all peers alike, and until its kubelet has spoken again.
func lastSeenAlive(p *member.Peer, node *corev1.Node, now time.Time) time.Time {
	for i := range node.Status.Conditions {
		if c := &node.Status.Conditions[i]; c.Type == corev1.NodeReady && c.Status == corev1.ConditionUnknown {
			return c.LastHeartbeatTime.Time
		}
	}
	switch {
	case p == nil:
		return time.Time{}
	case p.State == member.Alive, p.State == member.Suspect:
		return now
	default:
		return p.Seen
	}
}
