package shutdown

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/kubelet/cri"
)

const (
	// answerWithin is the time that the runtime has to answer, beyond a grace period.
	answerWithin = 10 * time.Second
	// leastGrace is what a container has after a preStop hook that took all its time, as upstream.
	leastGrace = 2 * time.Second
)

// InterruptionMark returns the file which says that a halt has stopped the container, so that
// its exit code 0 is no success.
func InterruptionMark(podDir, containerID string) string {
	return filepath.Join(podDir, "interrupted-"+filepath.Base(containerID))
}

// Containers are those of one node, as its runtime has them. They can be stopped without a kubelet.
type Containers struct {
	// Endpoint is the runtime's socket.
	Endpoint string
	Node     string
	// PodsDir has the kubelet's directory for each pod.
	PodsDir string
}

// ListPods returns the pods that have a running container, as "namespace/name".
func (cs Containers) ListPods(ctx context.Context) (names []string, err error) {
	err = cs.withRunning(ctx, func(_ *cri.Client, all []*runtimeapi.Container) error {
		for _, c := range all {
			names = append(names, c.Labels[cri.LabelPodNamespace]+"/"+c.Labels[cri.LabelPodName])
		}
		return nil
	})
	slices.Sort(names)
	return slices.Compact(names), err
}

// Stop stops all running containers at the same time, each with its grace period up to that of
// the first stage of a halt. Of preStop hooks it runs those that need no kubelet: exec and sleep.
func (cs Containers) Stop(ctx context.Context) error {
	return cs.withRunning(ctx, func(runtime *cri.Client, all []*runtimeapi.Container) error {
		errs := make([]error, len(all))
		var stopping sync.WaitGroup
		for i, c := range all {
			stopping.Go(func() { errs[i] = cs.stopContainer(ctx, runtime, c) })
		}
		stopping.Wait()
		return errors.Join(errs...)
	})
}

func (cs Containers) withRunning(ctx context.Context, use func(*cri.Client, []*runtimeapi.Container) error) error {
	runtime := cri.New(cs.Endpoint, cs.Node)
	if err := runtime.Open(); err != nil {
		return err
	}
	defer runtime.Close()
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	list, err := runtime.ListContainers(ctx, &runtimeapi.ListContainersRequest{Filter: &runtimeapi.ContainerFilter{LabelSelector: map[string]string{cri.LabelNode: cs.Node}}})
	if err != nil {
		return fmt.Errorf("list containers: %s", cri.ErrorMessage(err))
	}
	return use(runtime, slices.DeleteFunc(list.Containers, func(c *runtimeapi.Container) bool { return c.State != runtimeapi.ContainerState_CONTAINER_RUNNING }))
}

func (cs Containers) stopContainer(ctx context.Context, runtime *cri.Client, c *runtimeapi.Container) error {
	grace := HaltStages()[0].Grace
	if own, err := strconv.ParseInt(c.Annotations[cri.AnnotationGrace], 10, 64); err == nil && own < int64(grace/time.Second) {
		grace = time.Duration(own) * time.Second
	}
	marked := atomicfile.WriteSynced(InterruptionMark(filepath.Join(cs.PodsDir, c.Labels[cri.LabelPodUID]), c.Id), nil, 0o600)
	if errors.Is(marked, fs.ErrNotExist) {
		marked = nil // no kubelet will ask
	}
	end := time.Now().Add(grace)
	runPreStop(ctx, runtime, c, end)
	left := max(time.Until(end), leastGrace)
	ctx, cancel := context.WithTimeout(ctx, left+answerWithin)
	defer cancel()
	_, err := runtime.StopContainer(ctx, &runtimeapi.StopContainerRequest{ContainerId: c.Id, Timeout: int64((left + time.Second - 1) / time.Second)})
	if err != nil && !cri.IsNotFound(err) {
		return fmt.Errorf("stop container %s of %s: %s", c.Labels[cri.LabelContainerName], c.Labels[cri.LabelPodName], cri.ErrorMessage(err))
	}
	return marked
}

// runPreStop runs the container's hook until end. A hook that fails does not hold the container up.
func runPreStop(ctx context.Context, runtime *cri.Client, c *runtimeapi.Container, end time.Time) {
	var hook corev1.LifecycleHandler
	if json.Unmarshal([]byte(c.Annotations[cri.AnnotationPreStop]), &hook) != nil {
		return // it has none
	}
	ctx, cancel := context.WithDeadline(ctx, end)
	defer cancel()
	switch {
	case hook.Exec != nil:
		_, _ = runtime.ExecSync(ctx, &runtimeapi.ExecSyncRequest{ContainerId: c.Id, Cmd: hook.Exec.Command})
	case hook.Sleep != nil:
		_ = sleep.For(ctx, time.Duration(hook.Sleep.Seconds)*time.Second)
	}
}
