package daemon

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/api/sleep"
	"skein.dev/skein/internal/userfile"
)

func TestAKubeletRunsAlsoWhenItsEngineDoesNot(t *testing.T) {
	broken := errors.New("broken")
	for rule, c := range map[string]struct {
		ready func(context.Context) error
		runs  time.Duration // after the start; -1: never
	}{
		"the engine is there": {func(context.Context) error { return nil }, 0},
		"it comes soon":       {func(ctx context.Context) error { return sleep.For(ctx, time.Second) }, time.Second},
		"it hangs":            {func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }, engineWithin},
		"it cannot be used":   {func(context.Context) error { return broken }, -1},
	} {
		synctest.Test(t, func(t *testing.T) {
			begin, runs := time.Now(), time.Duration(-1)
			err := runAfter(t.Context(), engineWithin, c.ready, func(context.Context) error {
				runs = time.Since(begin)
				return nil
			})
			if runs != c.runs || (err != nil) != (c.runs < 0) {
				t.Errorf("%s: the kubelet runs after %v, error %v; want after %v", rule, runs, err, c.runs)
			}
		})
	}
}

func TestANodeWhoseKubeletDoesNotRunIsNotReady(t *testing.T) {
	notReady := func(all []corev1.NodeCondition) (string, bool) {
		for _, c := range all {
			if c.Type == corev1.NodeReady {
				return c.Message, c.Status == corev1.ConditionFalse
			}
		}
		return "", false
	}
	parts := newTroubles()
	report := parts.reporterFor("kubelet")
	report(errors.New("port 10250 is in use"))
	if told, not := notReady(parts.nodeConditions(time.Now())); !not || told != "the kubelet is not running: port 10250 is in use" {
		t.Errorf("a node that runs no pods says %q, not Ready: %t", told, not)
	}
	report(nil)
	if told, not := notReady(parts.nodeConditions(time.Now())); not || told != "" {
		t.Errorf("the kubelet runs and is contradicted: %q", told)
	}
}

func TestAnUnusedFileIsOnTheNodeAndLeavesThePeerHealthy(t *testing.T) {
	all := newTroubles()
	all.reporterFor(unusedFiles)(errors.New("a.yaml is not read"))
	var shown []string
	for _, c := range all.nodeConditions(time.Now()) {
		if c.Status == corev1.ConditionTrue {
			shown = append(shown, string(c.Type)+": "+c.Message)
		}
	}
	if want := []string{string(userfile.NotUsedCondition) + ": a.yaml is not read"}; !slices.Equal(shown, want) {
		t.Errorf("got %q, want %q", shown, want)
	}
}
