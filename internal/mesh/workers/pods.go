package workers

import (
	"encoding/json"
	"errors"
	"net/http"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes/scheme"

	"skein.dev/skein/identity"
	"skein.dev/skein/internal/mesh/wire"
)

// PodsPath is where workers list and watch all pods as the API serves them at /api/v1/pods,
// reduced to what NetworkPolicies go by: who has which labels and addresses. The right to
// read pods would show them environment variables and commands of all.
const PodsPath = identity.WorkerPath + "/api/v1/pods"

// ServePods serves [PodsPath].
func (s *Server) ServePods(w http.ResponseWriter, r *http.Request) {
	if _, err := s.identifyWorker(r); err != nil {
		wire.WriteReply(s.Log, w, r, nil, err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	var opts metav1.ListOptions
	err := scheme.ParameterCodec.DecodeParameters(r.URL.Query(), corev1.SchemeGroupVersion, &opts)
	switch {
	case err != nil:
		writeAPIError(w, apierrors.NewBadRequest(err.Error()))
	case opts.Watch:
		s.watchPods(w, r, opts)
	default:
		all, err := s.Client.CoreV1().Pods(metav1.NamespaceAll).List(r.Context(), opts)
		if err != nil {
			writeAPIError(w, err)
			return
		}
		out := corev1.PodList{TypeMeta: metav1.TypeMeta{Kind: "PodList", APIVersion: "v1"}, ListMeta: all.ListMeta, Items: []corev1.Pod{}}
		for i := range all.Items {
			out.Items = append(out.Items, *reducePod(&all.Items[i]))
		}
		_ = json.NewEncoder(w).Encode(out) // the worker has gone
	}
}

// watchPods sends the events until the worker hangs up or is removed, or this daemon stops.
func (s *Server) watchPods(w http.ResponseWriter, r *http.Request, opts metav1.ListOptions) {
	removed := s.Gate.UntilRevoked(r.TLS.PeerCertificates[0])
	events, err := s.Client.CoreV1().Pods(metav1.NamespaceAll).Watch(r.Context(), opts)
	if err != nil {
		writeAPIError(w, err)
		return
	}
	defer events.Stop()
	lines, flush := json.NewEncoder(w), http.NewResponseController(w)
	if flush.Flush() != nil { // the worker waits for the header
		return
	}
	for {
		select {
		case <-r.Context().Done():
			return
		case <-s.stopped:
			return
		case <-removed:
			return
		case e, ok := <-events.ResultChan():
			if !ok {
				return
			}
			obj := e.Object
			switch o := obj.(type) {
			case *metav1.Status:
				o.TypeMeta = metav1.TypeMeta{Kind: "Status", APIVersion: "v1"}
			case *corev1.Pod:
				o.TypeMeta = metav1.TypeMeta{Kind: "Pod", APIVersion: "v1"}
				if e.Type != watch.Bookmark { // whose annotations mean something
					obj = reducePod(o)
				}
			}
			if lines.Encode(metav1.WatchEvent{Type: string(e.Type), Object: runtime.RawExtension{Object: obj}}) != nil || flush.Flush() != nil {
				return
			}
		}
	}
}

// reducePod returns what policy/render reads of a pod.
func reducePod(p *corev1.Pod) *corev1.Pod {
	out := &corev1.Pod{
		TypeMeta: metav1.TypeMeta{Kind: "Pod", APIVersion: "v1"},
		ObjectMeta: metav1.ObjectMeta{
			Namespace: p.Namespace, Name: p.Name, UID: p.UID, ResourceVersion: p.ResourceVersion, Labels: p.Labels, DeletionTimestamp: p.DeletionTimestamp,
		},
		Spec:   corev1.PodSpec{NodeName: p.Spec.NodeName, HostNetwork: p.Spec.HostNetwork},
		Status: corev1.PodStatus{Phase: p.Status.Phase, PodIPs: p.Status.PodIPs},
	}
	for _, c := range p.Spec.InitContainers {
		out.Spec.InitContainers = append(out.Spec.InitContainers, corev1.Container{Name: c.Name, Ports: c.Ports})
	}
	for _, c := range p.Spec.Containers {
		out.Spec.Containers = append(out.Spec.Containers, corev1.Container{Name: c.Name, Ports: c.Ports})
	}
	return out
}

// writeAPIError writes err as the API does: client-go branches on its reason.
func writeAPIError(w http.ResponseWriter, err error) {
	told, ok := errors.AsType[*apierrors.StatusError](err)
	if !ok {
		told = apierrors.NewInternalError(err)
	}
	status := told.Status()
	status.TypeMeta = metav1.TypeMeta{Kind: "Status", APIVersion: "v1"}
	w.WriteHeader(int(status.Code))
	_ = json.NewEncoder(w).Encode(status) // the worker has gone
}
