package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	typed "k8s.io/client-go/kubernetes/typed/core/v1"
	cri "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// podImage is on every peer of a lab that was given the example images.
const podImage = "skein.dev/examples/busybox:1"

// podLimit bounds the wait for one pod.
const podLimit = 30 * time.Second

// startPods starts pods, each from create to its container running, and leaves them.
func (o loadOptions) startPods(ctx context.Context) (loadResult, error) {
	c, err := o.newClient()
	if err != nil {
		return loadResult{}, err
	}
	pods := c.CoreV1().Pods(metav1.NamespaceDefault)
	return o.driveEach(ctx, func(ctx context.Context, _ int64) error {
		ctx, cancel := context.WithTimeout(ctx, podLimit)
		defer cancel()
		pod, err := pods.Create(ctx, &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{GenerateName: "bench-"},
			Spec: corev1.PodSpec{TerminationGracePeriodSeconds: new(int64), Containers: []corev1.Container{{
				Name: "shell", Image: podImage, ImagePullPolicy: corev1.PullIfNotPresent, Command: []string{"sleep", "infinity"},
			}}},
		}, metav1.CreateOptions{})
		if err != nil {
			return fmt.Errorf("create pod: %w", err)
		}
		return awaitRunning(ctx, pods, pod.Name)
	}), nil
}

// startSandboxes has the runtime at the socket o.server alone start such pods: the floor of any kubelet. It
// removes them when all have been measured.
func (o loadOptions) startSandboxes(ctx context.Context) (loadResult, error) {
	conn, err := grpc.NewClient("unix://"+o.server, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return loadResult{}, fmt.Errorf("connect to the runtime: %w", err)
	}
	runtime, labels := cri.NewRuntimeServiceClient(conn), map[string]string{"bench": "floor"}
	res := o.driveEach(ctx, func(ctx context.Context, n int64) error {
		name := "floor-" + strconv.FormatInt(n, 10)
		pod := &cri.PodSandboxConfig{Metadata: &cri.PodSandboxMetadata{Name: name, Namespace: "bench", Uid: name}, Labels: labels}
		sandbox, err := runtime.RunPodSandbox(ctx, &cri.RunPodSandboxRequest{Config: pod})
		if err != nil {
			return err
		}
		made, err := runtime.CreateContainer(ctx, &cri.CreateContainerRequest{PodSandboxId: sandbox.PodSandboxId, SandboxConfig: pod, Config: &cri.ContainerConfig{
			Metadata: &cri.ContainerMetadata{Name: "shell"}, Image: &cri.ImageSpec{Image: podImage}, Command: []string{"sleep", "infinity"},
		}})
		if err == nil {
			_, err = runtime.StartContainer(ctx, &cri.StartContainerRequest{ContainerId: made.ContainerId})
		}
		return err
	})
	all, errs := runtime.ListPodSandbox(ctx, &cri.ListPodSandboxRequest{Filter: &cri.PodSandboxFilter{LabelSelector: labels}})
	for _, s := range all.GetItems() {
		_, err := runtime.RemovePodSandbox(ctx, &cri.RemovePodSandboxRequest{PodSandboxId: s.Id})
		errs = errors.Join(errs, err)
	}
	return res, errors.Join(errs, conn.Close())
}

// awaitRunning watches from the pod's beginning, so that nothing is missed.
func awaitRunning(ctx context.Context, pods typed.PodInterface, name string) error {
	w, err := pods.Watch(ctx, metav1.ListOptions{FieldSelector: fields.OneTermEqualSelector("metadata.name", name).String()})
	if err != nil {
		return fmt.Errorf("watch pod: %w", err)
	}
	defer w.Stop()
	last := "no event"
	for e := range w.ResultChan() { // ends with ctx
		p, ok := e.Object.(*corev1.Pod)
		if !ok {
			return fmt.Errorf("watch pod: unexpected event %s", e.Type)
		}
		for _, s := range p.Status.ContainerStatuses {
			if s.State.Running != nil {
				return nil
			}
		}
		last = string(p.Status.Phase)
	}
	return fmt.Errorf("watch pod: it ended before the container ran; last phase %s: %w", last, context.Cause(ctx))
}
