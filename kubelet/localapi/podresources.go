// Package localapi serves the kubelet's two gRPC APIs for agents on the machine: pod-resources
// (KEP-606), which tells who has which devices, CPUs and memory, and the Pods API (KEP-4188).
//
// Its invariant: it only reads, keeps nothing, and does nothing until somebody asks.
package localapi

import (
	"context"
	"path/filepath"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	podresources "k8s.io/kubelet/pkg/apis/podresources/v1"

	"skein.dev/skein/kubelet/lifecycle"
	"skein.dev/skein/kubelet/plugin"
)

// Assignments tells what the node has handed out.
type Assignments interface {
	// DescribeContainer returns what a container has of its own.
	DescribeContainer(pod *corev1.Pod, c *corev1.Container) *podresources.ContainerResources
	// DescribeAllocatable returns what containers can get, free or not.
	DescribeAllocatable() *podresources.AllocatableResourcesResponse
}

// PodResources is the pod-resources API.
type PodResources struct {
	podresources.UnimplementedPodResourcesListerServer

	// ListPods returns the node's pods, each with its latest status.
	ListPods    func() []*corev1.Pod
	Assignments Assignments
}

// Run serves the API below the kubelet's directory until ctx ends.
func (r *PodResources) Run(ctx context.Context, rootDir string) error {
	return plugin.Serve(ctx, filepath.Join(rootDir, "pod-resources", "kubelet.sock"), func(s grpc.ServiceRegistrar) {
		podresources.RegisterPodResourcesListerServer(s, r)
		old := podresources.PodResourcesLister_ServiceDesc // its messages are a subset of v1's
		old.ServiceName = "v1alpha1.PodResourcesLister"
		s.RegisterService(&old, r)
	})
}

// List returns the resources of all pods that have not ended.
func (r *PodResources) List(context.Context, *podresources.ListPodResourcesRequest) (*podresources.ListPodResourcesResponse, error) {
	out := &podresources.ListPodResourcesResponse{}
	for _, pod := range r.listActivePods() {
		out.PodResources = append(out.PodResources, r.describePod(pod))
	}
	return out, nil
}

// Get returns the resources of one pod that has not ended.
func (r *PodResources) Get(_ context.Context, req *podresources.GetPodResourcesRequest) (*podresources.GetPodResourcesResponse, error) {
	for _, pod := range r.listActivePods() {
		if pod.Namespace == req.PodNamespace && pod.Name == req.PodName {
			return &podresources.GetPodResourcesResponse{PodResources: r.describePod(pod)}, nil
		}
	}
	return nil, status.Errorf(codes.NotFound, "pod %s in namespace %s not found", req.PodName, req.PodNamespace)
}

// GetAllocatableResources returns what containers can get, free or not.
func (r *PodResources) GetAllocatableResources(context.Context, *podresources.AllocatableResourcesRequest) (*podresources.AllocatableResourcesResponse, error) {
	return r.Assignments.DescribeAllocatable(), nil
}

func (r *PodResources) listActivePods() []*corev1.Pod {
	return slices.DeleteFunc(r.ListPods(), func(pod *corev1.Pod) bool {
		return pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
	})
}

// describePod returns the resources of a pod's sidecars and regular containers. Those of other
// init containers go to the containers after them.
func (r *PodResources) describePod(pod *corev1.Pod) *podresources.PodResources {
	out := &podresources.PodResources{Name: pod.Name, Namespace: pod.Namespace}
	for i, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		if i >= len(pod.Spec.InitContainers) || lifecycle.Sidecar(&c) {
			out.Containers = append(out.Containers, r.Assignments.DescribeContainer(pod, &c))
		}
	}
	return out
}
