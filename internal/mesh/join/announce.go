package join

import (
	"context"
	"fmt"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/audit"

	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/identity"
)

// announceJoin reports a join in the log, in the request's audit event, and in an Event about
// the new Peer.
func (s *Server) announceJoin(ctx context.Context, p *v1alpha1.Peer, token string, by identity.Joiner) {
	s.Log.InfoContext(ctx, "admitted a peer", "peer", p.Name, "serverId", p.Spec.ServerID, "addresses", p.Spec.Addresses, "token", token, "from", by.From)
	audit.AddAuditAnnotations(ctx, "mesh.skein.dev/joined-peer", p.Name, "mesh.skein.dev/join-token", token)
	now := metav1.Now()
	e := &corev1.Event{
		ObjectMeta:     metav1.ObjectMeta{Namespace: metav1.NamespaceDefault, Name: p.Name + "." + strconv.FormatInt(now.UnixNano(), 16)},
		FirstTimestamp: now, LastTimestamp: now, Count: 1, Type: corev1.EventTypeNormal, Reason: "Joined",
		Source:              corev1.EventSource{Component: "skein-join", Host: string(s.Self)},
		ReportingController: "skein-join", ReportingInstance: string(s.Self),
		InvolvedObject: corev1.ObjectReference{APIVersion: p.APIVersion, Kind: p.Kind, Name: p.Name},
		Message:        fmt.Sprintf("joined the cluster from %s with the token %s", by.From, token),
	}
	if _, err := s.Client.CoreV1().Events(e.Namespace).Create(ctx, e, metav1.CreateOptions{}); err != nil {
		s.Log.WarnContext(ctx, "cannot write the join event", "peer", p.Name, "err", err)
	}
}
