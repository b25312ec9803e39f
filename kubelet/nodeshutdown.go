package kubelet

import (
	"context"
	"errors"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/api/sleep"
	"skein.dev/skein/kubelet/lifecycle"
	"skein.dev/skein/kubelet/nodestatus"
	"skein.dev/skein/kubelet/shutdown"
)

// errShuttingDown is why a node is not Ready, in upstream's words.
var errShuttingDown = errors.New("node is shutting down")

const (
	// logindRetry is the pause before logind is asked again for its lock.
	logindRetry = 30 * time.Second
	// shutdownPoll is the pause between two looks at pods that end.
	shutdownPoll = 50 * time.Millisecond
	// finalStatusWait bounds the wait for the API to show that pods have ended: when the
	// whole mesh shuts down, it never will.
	finalStatusWait = 3 * time.Second
)

// delayShutdowns holds the machine's shutdown back for its pods, if the settings ask for
// that, until ctx ends.
func (k *Kubelet) delayShutdowns(ctx context.Context) {
	stages := shutdown.NewStages(&k.cfg.Settings)
	if stages.Total() == 0 {
		return
	}
	var told string
	warn := func(err error) {
		if ctx.Err() == nil && err.Error() != told {
			told = err.Error()
			k.log.WarnContext(ctx, "a machine shutdown will not wait for pods as configured", "err", err)
			k.evictions.recordNodeEvent(nodestatus.Event{Type: corev1.EventTypeWarning, Reason: "ShutdownNotDelayed", Message: told})
		}
	}
	inhibitor := shutdown.Inhibitor{
		Delay: stages.Total(), DropInDir: shutdown.DropInDir, Warn: warn,
		Begin:  func(ctx context.Context) { k.endPodsForShutdown(ctx, stages) },
		Cancel: func() { k.setShuttingDown(false, "Shutdown manager detected shutdown cancellation") },
	}
	for {
		inhibitor.Begun = k.node.shuttingDown.Load()
		warn(inhibitor.Run(ctx))
		if sleep.For(ctx, logindRetry) != nil {
			return
		}
	}
}

// setShuttingDown makes the Node not Ready and has it reject pods, or ends that.
func (k *Kubelet) setShuttingDown(begins bool, message string) {
	k.admitMu.Lock() // a pod is admitted before, and then ended, or it is rejected
	k.node.shuttingDown.Store(begins)
	k.admitMu.Unlock()
	k.node.requestSync()
	k.evictions.recordNodeEvent(nodestatus.Event{Type: corev1.EventTypeNormal, Reason: "NodeShutdown", Message: message})
}

// endPodsForShutdown ends the pods stage by stage. A stage is over when its pods have
// stopped, or its time has run out.
func (k *Kubelet) endPodsForShutdown(ctx context.Context, stages shutdown.Stages) {
	k.log.InfoContext(ctx, "the machine is shutting down, terminating its pods", "within", stages.Total())
	k.setShuttingDown(true, "Shutdown manager detected shutdown event")
	workers := slices.DeleteFunc(k.workers.listWorkers(), func(w *podWorker) bool {
		pod, admitted := w.allocatedPod()
		return !admitted || hasEnded(pod)
	})
	for i, stage := range stages {
		var ending []*podWorker
		for _, w := range workers {
			if index, grace := stages.Place(w.currentPod()); index == i {
				w.evictPod(lifecycle.Rejection{Reason: "Terminated", Message: "Pod was terminated in response to imminent node shutdown.", Grace: grace})
				ending = append(ending, w)
			}
		}
		waitForAll(ctx, stage.Grace, ending, (*podWorker).hasStopped)
	}
	waitForAll(ctx, finalStatusWait, workers, func(w *podWorker) bool { return hasEnded(w.currentPod()) || !k.workers.hasWorker(w.uid) })
}

// waitForAll returns when done holds for all workers, or after the time.
func waitForAll(ctx context.Context, within time.Duration, workers []*podWorker, done func(*podWorker) bool) {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	for _, w := range workers {
		for !done(w) {
			if sleep.For(ctx, shutdownPoll) != nil {
				return
			}
		}
	}
}

// hasStopped reports whether the pod had no ready sandbox and no running container at the last sync.
func (w *podWorker) hasStopped() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !slices.ContainsFunc(w.sandboxes, func(s lifecycle.Sandbox) bool { return s.Ready }) &&
		!slices.ContainsFunc(w.containers, func(c lifecycle.Container) bool { return c.State == lifecycle.Running })
}
