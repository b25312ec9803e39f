package podprobe

import (
	"context"
	"slices"
	"sync"
	"time"

	"skein.dev/skein/api/status"
	"skein.dev/skein/internal/host/podprobe/verdict"
)

const (
	// The pod asks so many times before the control and as often after it. Before, the wait for an
	// answer starts at firstWait and doubles; after, it is lateWait.
	tries     = 4
	firstWait = 20 * time.Millisecond
	lateWait  = 400 * time.Millisecond
	// controlWait is well below the time that the pod has, so that a slow target fails the control first.
	controlWait = 500 * time.Millisecond
)

// askSteps asks the questions of these steps at the same time from the network namespace at a path, and
// returns the worst result of each step.
func (p plan) askSteps(ctx context.Context, netns string, steps ...status.ProbeStep) []verdict.Result {
	outcomes := make([]verdict.Outcome, len(p.questions))
	var asking sync.WaitGroup
	for i, q := range p.questions {
		if slices.Contains(steps, q.step) {
			asking.Go(func() { outcomes[i] = q.askQuestion(ctx, netns) })
		}
	}
	asking.Wait()
	var results []verdict.Result
	for _, step := range steps {
		worst := verdict.Result{Step: step}
		for i, q := range p.questions {
			if q.step == step && outcomes[i] > worst.Outcome {
				worst.Outcome, worst.Message = outcomes[i], q.message
			}
		}
		results = append(results, worst)
	}
	return results
}

// askQuestion has the pod try, then the machine, then the pod again. The pod's sockets stay open all the
// while, so it fails only if it goes unanswered both before and after the machine was answered.
func (q question) askQuestion(ctx context.Context, netns string) verdict.Outcome {
	if len(q.targets) == 0 {
		return verdict.Unknown
	}
	var pod, machine attempts
	defer pod.close()
	defer machine.close()
	for i := range tries {
		if pod.sendProbes(netns, q.targets) != nil {
			return verdict.Unknown
		}
		if pod.awaitAnswers(ctx, 1, firstWait<<i) {
			return verdict.Passed
		}
	}
	if machine.sendProbes("", q.controls) != nil {
		return verdict.Unknown
	}
	if !machine.awaitAnswers(ctx, len(q.controls), controlWait) {
		if pod.awaitAnswers(ctx, 1, 0) {
			return verdict.Passed
		}
		return q.uncontrolled
	}
	for range tries {
		if pod.sendProbes(netns, slices.Concat(q.targets, q.fallbacks)) != nil {
			return verdict.Unknown
		}
		if pod.awaitAnswers(ctx, 1, lateWait) {
			return verdict.Passed
		}
	}
	return verdict.Failed
}
