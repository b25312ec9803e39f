package admit

import (
	"context"
	"errors"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/component-helpers/resource"
)

// checkResizeFits refuses a resize that the pod's node could not grant even if it were empty.
// Autoscalers go by the cause NodeCapacity, and replace the pod instead.
func (c Config) checkResizeFits(_ context.Context, a admission.Attributes) error {
	pod, isPod := a.GetObject().(*corev1.Pod)
	old, wasPod := a.GetOldObject().(*corev1.Pod)
	if !isResource(a, "", "pods", "resize") || !isPod || !wasPod || pod.Generation == old.Generation {
		return nil
	}
	node := c.Reader.Node(pod.Spec.NodeName)
	if node == nil {
		return nil // the scheduler or the kubelet will judge
	}
	want, has := resource.PodRequests(pod, resource.PodResourcesOptions{}), node.Status.Allocatable
	had := resource.PodRequests(old, resource.PodResourcesOptions{}) // may be more than the node has today
	var lacks []string
	if want.Cpu().Cmp(*has.Cpu()) > 0 && want.Cpu().Cmp(*had.Cpu()) > 0 {
		lacks = append(lacks, fmt.Sprintf("cpu, requested: %d, allocatable: %d", want.Cpu().MilliValue(), has.Cpu().MilliValue()))
	}
	if want.Memory().Cmp(*has.Memory()) > 0 && want.Memory().Cmp(*had.Memory()) > 0 {
		lacks = append(lacks, fmt.Sprintf("memory, requested: %d, allocatable: %d", want.Memory().Value(), has.Memory().Value()))
	}
	if lacks == nil {
		return nil
	}
	err := apierrors.NewForbidden(corev1.Resource("pods"), pod.Name, errors.New("node didn't have enough allocatable resources: "+strings.Join(lacks, "; ")))
	err.ErrStatus.Details.Causes = []metav1.StatusCause{{Type: "NodeCapacity"}}
	return err
}
