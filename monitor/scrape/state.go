package scrape

import (
	"cmp"
	"context"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/prometheus/util/strutil"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// writeState writes of kube-state-metrics' series those about this node and its pods that
// dashboards join with usage. Of a pod's phases only the present one has a series.
func (s *Scraper) writeState(_ context.Context, w io.Writer) error {
	e := &exposition{w: w}
	if node, err := s.nodes.Get(string(s.cfg.Kit.Peer)); err == nil {
		info := node.Status.NodeInfo
		e.addSample("kube_node_info", 1, "kernel_version", info.KernelVersion, "os_image", info.OSImage, "kubelet_version", info.KubeletVersion)
		e.addResources("kube_node_status_capacity", node.Status.Capacity)
		e.addResources("kube_node_status_allocatable", node.Status.Allocatable)
	}
	for _, pod := range s.listPods() {
		e.addPod(pod)
	}
	return e.err
}

func (e *exposition) addPod(pod *corev1.Pod) {
	with := func(pairs ...string) []string {
		return append(pairs, "namespace", pod.Namespace, "pod", pod.Name, "uid", string(pod.UID))
	}
	owner := cmp.Or(metav1.GetControllerOfNoCopy(pod), &metav1.OwnerReference{})
	e.addSample("kube_pod_info", 1, with("host_ip", pod.Status.HostIP, "pod_ip", pod.Status.PodIP, "host_network", strconv.FormatBool(pod.Spec.HostNetwork),
		"created_by_kind", owner.Kind, "created_by_name", owner.Name)...)
	e.addSample("kube_pod_owner", 1, with("owner_kind", owner.Kind, "owner_name", owner.Name)...)
	e.addSample("kube_pod_status_phase", 1, with("phase", string(pod.Status.Phase))...)
	if pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed {
		return
	}
	ready := 0.0
	if isReady(pod) {
		ready = 1
	}
	e.addSample("kube_pod_status_ready", ready, with("condition", "true")...)
	for _, c := range pod.Spec.Containers {
		e.addResources("kube_pod_container_resource_requests", c.Resources.Requests, with("container", c.Name)...)
		e.addResources("kube_pod_container_resource_limits", c.Resources.Limits, with("container", c.Name)...)
	}
	for _, c := range pod.Status.ContainerStatuses {
		e.addSample("kube_pod_container_status_restarts_total", float64(c.RestartCount), with("container", c.Name)...)
		if waiting := c.State.Waiting; waiting != nil {
			e.addSample("kube_pod_container_status_waiting_reason", 1, with("container", c.Name, "reason", waiting.Reason)...)
		}
		if ended := c.LastTerminationState.Terminated; ended != nil {
			e.addSample("kube_pod_container_status_last_terminated_reason", 1, with("container", c.Name, "reason", ended.Reason)...)
		}
	}
}

func (e *exposition) addResources(metric string, all corev1.ResourceList, pairs ...string) {
	for name, quantity := range all {
		unit := "integer"
		switch {
		case name == corev1.ResourceCPU:
			unit = "core"
		case name == corev1.ResourceMemory || name == corev1.ResourceEphemeralStorage || strings.HasPrefix(string(name), corev1.ResourceHugePagesPrefix):
			unit = "byte"
		}
		e.addSample(metric, quantity.AsApproximateFloat64(), slices.Concat(pairs, []string{"resource", strutil.SanitizeLabelName(string(name)), "unit", unit})...)
	}
}
