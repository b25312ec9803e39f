package admit

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authentication/user"

	meshv1 "skein.dev/skein/api/mesh/v1alpha1"
)

const (
	peerResource = "mesh.skein.dev/peers"
	// meshAnnotations is the prefix of the annotations in which the mesh notes how far a join, a
	// removal or a change of class has come. It acts on them.
	meshAnnotations = "mesh.skein.dev/"
	// specBeforeAnnotation holds the spec that a peer had before a change of its class, in JSON.
	specBeforeAnnotation = meshAnnotations + "spec-before"
)

// protectPeer keeps the records of the machines from accidents: a peer whose record is deleted, or
// names another server, key or class, loses its vote and ends its pods. It is no defense against an
// administrator who means it, for the mesh's own commands have an administrator's credentials.
func (c Config) protectPeer(ctx context.Context, a admission.Attributes) error {
	p, _ := a.GetObject().(*meshv1.Peer)
	old, _ := a.GetOldObject().(*meshv1.Peer)
	switch {
	case p != nil && old != nil:
		if !mayChangePeer(ctx, a, p, old) {
			return newForbidden(a, "the cluster manages this object: only spec.zone, labels and your own annotations may be edited; "+
				"use `skein remove`, `skein leave`, `skein promote` or `skein demote`, or change the flags of the machine")
		}
		return c.keepLastFullPeer(ctx, a, p, old)
	case p != nil && !isMeshWrite(ctx, a):
		return newForbidden(a, "to add a peer, run `skein join` on the machine")
	case old != nil && !old.Spec.Leaving:
		return refuseMemberDeletion(a, old.Name)
	}
	return nil
}

// protectNode refuses to delete the Node of a peer that is Ready: its labels, taints and mirror pods
// would go with it. One that is not Ready may be deleted, as cloud controllers do.
func (c Config) protectNode(ctx context.Context, a admission.Attributes) error {
	n, ok := a.GetOldObject().(*corev1.Node)
	if !ok || !slices.ContainsFunc(n.Status.Conditions, func(is corev1.NodeCondition) bool {
		return is.Type == corev1.NodeReady && is.Status == corev1.ConditionTrue
	}) {
		return nil
	}
	if err := c.Reader.CatchUp(ctx); err != nil { // it may have joined, or begun to leave, through another peer
		return err
	}
	if p, ok := c.Reader.Get(peerResource, "", n.Name).(*meshv1.Peer); ok && !p.Spec.Leaving && !p.Spec.APIOnly {
		return refuseMemberDeletion(a, n.Name)
	}
	return nil
}

func refuseMemberDeletion(a admission.Attributes, name string) error {
	return newForbidden(a, "%[1]s is a member of the cluster: run `skein leave` on that machine, or `skein remove %[1]s` if it is lost", name)
}

// mayChangePeer reports whether an update is harmless, or one of the mesh itself. Steps that go
// through another peer's API are known by their form, so that those of older versions pass, too.
func mayChangePeer(ctx context.Context, a admission.Attributes, p, old *meshv1.Peer) bool {
	isSameBut := func(take func(*meshv1.PeerSpec)) bool {
		spec := old.Spec
		take(&spec)
		return equality.Semantic.DeepEqual(spec, p.Spec)
	}
	harmless := isSameBut(func(s *meshv1.PeerSpec) { s.Zone = p.Spec.Zone })
	if !isMeshWrite(ctx, a) {
		return harmless && maps.Equal(selectMeshAnnotations(p), selectMeshAnnotations(old))
	}
	var before meshv1.PeerSpec
	return harmless || isAPIServer(a) ||
		isSameBut(func(s *meshv1.PeerSpec) { s.Leaving = p.Spec.Leaving }) || // a leave or a removal, or its undoing
		isSameBut(func(s *meshv1.PeerSpec) { s.ServerID = p.Spec.ServerID }) || // a peer that comes back as a new server
		json.Unmarshal([]byte(old.Annotations[specBeforeAnnotation]), &before) == nil && equality.Semantic.DeepEqual(before, p.Spec)
}

func selectMeshAnnotations(p *meshv1.Peer) map[string]string {
	own := maps.Clone(p.Annotations)
	maps.DeleteFunc(own, func(key, _ string) bool { return !strings.HasPrefix(key, meshAnnotations) })
	return own
}

// keepLastFullPeer refuses to let the last full peer that stays leave, or become a worker. Of
// requests in the same instant through different peers all may pass; the store's leader then keeps
// its vote, and its leave is undone.
func (c Config) keepLastFullPeer(ctx context.Context, a admission.Attributes, p, old *meshv1.Peer) error {
	staysFull := func(one *meshv1.Peer) bool { return one.Spec.Class != meshv1.Worker && !one.Spec.Leaving }
	if !staysFull(old) || staysFull(p) {
		return nil
	}
	if err := c.Reader.CatchUp(ctx); err != nil {
		return err
	}
	for obj := range c.Reader.Each(peerResource, "") {
		if other, ok := obj.(*meshv1.Peer); ok && other.Name != p.Name && staysFull(other) {
			return nil
		}
	}
	return newForbidden(a, "%s is the last remaining full peer and holds the cluster's state: join another machine first", p.Name)
}

// isMeshWrite reports whether a write is a step of the mesh itself, and not that of a user or a tool.
func isMeshWrite(ctx context.Context, a admission.Attributes) bool {
	return !namesFieldManager(a) && (isAPIServer(a) || isMeshClient(ctx))
}

// namesFieldManager reports whether a write names its field manager. kubectl, Helm, GitOps tools,
// `skein snapshot undo` and the manifests directory do; the mesh never does when it writes a Peer.
func namesFieldManager(a admission.Attributes) bool {
	switch options := a.GetOperationOptions().(type) {
	case *metav1.CreateOptions:
		return options.FieldManager != ""
	case *metav1.UpdateOptions: // also of a patch
		return options.FieldManager != ""
	}
	return false
}

// isAPIServer reports whether a request is the daemon's own.
func isAPIServer(a admission.Attributes) bool {
	return a.GetUserInfo() != nil && a.GetUserInfo().GetName() == user.APIServerUser
}
