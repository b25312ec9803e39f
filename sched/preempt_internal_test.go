package sched

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	configv1 "k8s.io/kube-scheduler/config/v1"

	"skein.dev/skein/sched/config"
)

// TestRoleIsKeptWhileAllRequestsHangOnlyIfAnExtenderBinds: a successor would cancel the bindings
// before their timeout, and begin anew.
func TestRoleIsKeptWhileAllRequestsHangOnlyIfAnExtenderBinds(t *testing.T) {
	for verb, want := range map[string]bool{"bind": true, "": false} {
		synctest.Test(t, func(t *testing.T) {
			reported := false
			s := &session{progress: func() { reported = true }, asyncSlots: make(chan struct{}, 1)}
			s.config.Store(&config.Config{Extenders: []configv1.Extender{{BindVerb: verb}}})
			s.asyncSlots <- struct{}{}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if s.runAsync(ctx, func() {}); reported != want {
				t.Errorf("bindVerb %q: progress is reported: %v, want %v", verb, reported, want)
			}
		})
	}
}
