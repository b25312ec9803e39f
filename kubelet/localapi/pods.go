package localapi

import (
	"context"
	"fmt"
	"path/filepath"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/types"
	podsapi "k8s.io/kubelet/pkg/apis/pods/v1alpha1"

	"skein.dev/skein/internal/lib/change"
	"skein.dev/skein/kubelet/plugin"
)

// Pods is the Pods API: the node's pods as the kubelet sees them, also while the cluster cannot
// be told.
type Pods struct {
	podsapi.UnimplementedPodsServer

	// List returns the node's pods, each with its latest status.
	List func() []*corev1.Pod

	changed change.Signal
}

// Run serves the API below the kubelet's directory until ctx ends.
func (p *Pods) Run(ctx context.Context, rootDir string) error {
	return plugin.Serve(ctx, filepath.Join(rootDir, "pods-api", "pods-api.sock"), func(s grpc.ServiceRegistrar) { podsapi.RegisterPodsServer(s, p) })
}

// WakeWatchers says that List may return something else than before. It never blocks.
func (p *Pods) WakeWatchers() {
	p.changed.Notify()
}

// watchChange returns a channel that the next WakeWatchers closes.
func (p *Pods) watchChange() <-chan struct{} {
	return p.changed.Next()
}

// ListPods returns all pods.
func (p *Pods) ListPods(context.Context, *podsapi.ListPodsRequest) (*podsapi.ListPodsResponse, error) {
	out := &podsapi.ListPodsResponse{}
	for _, pod := range p.List() {
		data, err := encodePod(pod)
		if err != nil {
			return nil, err
		}
		out.Pods = append(out.Pods, data)
	}
	return out, nil
}

// GetPod returns the pod with a UID.
func (p *Pods) GetPod(_ context.Context, req *podsapi.GetPodRequest) (*podsapi.GetPodResponse, error) {
	for _, pod := range p.List() {
		if string(pod.UID) == req.PodUID {
			data, err := encodePod(pod)
			return &podsapi.GetPodResponse{Pod: data}, err
		}
	}
	return nil, status.Errorf(codes.NotFound, "pod with UID %s not found", req.PodUID)
}

// WatchPods sends all pods and then their changes. A watcher that is slow misses states in
// between, but never the last.
func (p *Pods) WatchPods(_ *podsapi.WatchPodsRequest, stream podsapi.Pods_WatchPodsServer) error {
	var sent map[types.UID]*corev1.Pod
	for {
		changed, first := p.watchChange(), sent == nil
		var err error
		if sent, err = sendChanges(stream, sent, p.List()); err == nil && first {
			err = stream.Send(&podsapi.WatchPodsEvent{Type: podsapi.EventType_INITIAL_SYNC_COMPLETE})
		}
		if err != nil {
			return err
		}
		select {
		case <-changed:
		case <-stream.Context().Done():
			return status.FromContextError(stream.Context().Err()).Err()
		}
	}
}

// sendChanges sends the events that lead from the pods before to those now, and returns these.
// Deletions come first, as a new pod may have the name of an old one.
func sendChanges(stream podsapi.Pods_WatchPodsServer, before map[types.UID]*corev1.Pod, now []*corev1.Pod) (map[types.UID]*corev1.Pod, error) {
	after := make(map[types.UID]*corev1.Pod, len(now))
	for _, pod := range now {
		after[pod.UID] = pod
	}
	for uid, pod := range before {
		if after[uid] == nil {
			if err := sendEvent(stream, podsapi.EventType_DELETED, pod); err != nil {
				return nil, err
			}
		}
	}
	for _, pod := range now {
		var err error
		if old := before[pod.UID]; old == nil {
			err = sendEvent(stream, podsapi.EventType_ADDED, pod)
		} else if !equality.Semantic.DeepEqual(old, pod) {
			err = sendEvent(stream, podsapi.EventType_MODIFIED, pod)
		}
		if err != nil {
			return nil, err
		}
	}
	return after, nil
}

func sendEvent(stream podsapi.Pods_WatchPodsServer, kind podsapi.EventType, pod *corev1.Pod) error {
	data, err := encodePod(pod)
	if err != nil {
		return err
	}
	return stream.Send(&podsapi.WatchPodsEvent{Type: kind, Pod: data})
}

func encodePod(pod *corev1.Pod) ([]byte, error) {
	data, err := pod.Marshal()
	if err != nil {
		return nil, fmt.Errorf("encode pod %s/%s: %w", pod.Namespace, pod.Name, err)
	}
	return data, nil
}
