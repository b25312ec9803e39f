package kubelet

import (
	"context"
	"os"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/kubelet/lifecycle"
	"skein.dev/skein/kubelet/shutdown"
)

const (
	// haltSlack is added to each stage of a halt, for killing containers and stopping sandboxes.
	haltSlack = 10 * time.Second
	// exitCodeTerminated is that of a process that SIGTERM has ended.
	exitCodeTerminated = 143
)

// HaltPods stops all pods because the machine is shutting down, and returns when they have
// stopped or their time is up. Containers get their preStop hook and their grace period. Unlike
// an eviction this does not fail the pods: the next kubelet starts them again. This one does not.
func (k *Kubelet) HaltPods(ctx context.Context) {
	k.log.InfoContext(ctx, "the machine is shutting down, stopping its pods")
	k.setShuttingDown(true, "The machine is shutting down and stopping its pods")
	stages := shutdown.HaltStages()
	for i, stage := range stages {
		k.haltedStages.Store(max(k.haltedStages.Load(), int32(i+1)))
		workers := slices.DeleteFunc(k.workers.listWorkers(), func(w *podWorker) bool {
			index, _ := stages.Place(w.currentPod())
			return index != i
		})
		for _, w := range workers {
			w.requestSync()
		}
		waitForAll(ctx, stage.Grace+haltSlack, workers, (*podWorker).hasStopped)
	}
}

// haltGrace returns the pod's grace period if its turn in a halt has come, and nil otherwise.
func (k *Kubelet) haltGrace(pod *corev1.Pod) *time.Duration {
	reached := int(k.haltedStages.Load())
	if reached == 0 {
		return nil
	}
	if index, grace := shutdown.HaltStages().Place(pod); index < reached {
		return &grace
	}
	return nil
}

// A container that a halt interrupts may exit with 0 although its work is not done, and a Job
// would count that as a success. So it is marked by a file before it gets the signal, and
// counts as terminated from then on, also after the boot.

func (w *podWorker) interruptionMark(containerID string) string {
	return shutdown.InterruptionMark(w.k.volumes.PodDir(w.uid), containerID)
}

// canSucceed reports whether an exit code of 0 can end a container of the pod for good.
func canSucceed(pod *corev1.Pod) bool {
	return pod.Spec.RestartPolicy != corev1.RestartPolicyAlways || slices.ContainsFunc(pod.Spec.Containers, func(c corev1.Container) bool {
		return c.RestartPolicy != nil && *c.RestartPolicy != corev1.ContainerRestartPolicyAlways
	})
}

// markInterrupted marks the container that a is about to kill, if a belongs to a halt.
func (w *podWorker) markInterrupted(ctx context.Context, pod *corev1.Pod, a lifecycle.Action) {
	if a.Why != lifecycle.WhyHalted || !canSucceed(pod) {
		return
	}
	if err := atomicfile.WriteSynced(w.interruptionMark(a.ID), nil, 0o600); err != nil {
		w.k.log.WarnContext(ctx, "cannot record that the shutdown interrupts a container", "pod", w.podName(), "container", a.Name, "err", err)
	}
}

// failInterrupted returns the containers with a failure in place of the success of each marked one.
func (w *podWorker) failInterrupted(containers []lifecycle.Container) []lifecycle.Container {
	if !canSucceed(w.currentPod()) {
		return containers
	}
	out := slices.Clone(containers)
	for i := range out {
		c := &out[i]
		if c.State != lifecycle.Exited || c.ExitCode != 0 {
			continue
		}
		if _, err := os.Stat(w.interruptionMark(c.ID)); err == nil {
			c.ExitCode, c.Reason = exitCodeTerminated, "NodeShutdown"
		}
	}
	return out
}
