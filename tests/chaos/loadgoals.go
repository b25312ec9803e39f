package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/sleep"
	"skein.dev/skein/api/status"
)

// loadTime is how long one load lasts.
const loadTime = 50 * time.Second

// applyLoads has the loads take turns for about so long, and fails if the cluster has missed a goal:
// no lost quorum, no peer taken for dead, no pod fenced, and writes in time.
func (r *run) applyLoads(ctx context.Context, loads []load, length time.Duration) error {
	watching, cancel := context.WithCancel(ctx)
	var watchers sync.WaitGroup
	lapses := make([]error, len(r.mesh.names))
	for i := range r.mesh.names {
		watchers.Go(func() { lapses[i] = r.mesh.watchStatus(watching, i) })
	}
	times := map[string][]time.Duration{}
	var failed error
	for n := 0; failed == nil && (n < len(loads) || time.Since(r.begun) < length); n++ {
		l := loads[n%len(loads)]
		var took []time.Duration
		took, failed = r.applyLoad(ctx, l)
		times[l.name] = append(times[l.name], took...)
		fmt.Printf("%s +%4.0f s  %s: %s\n", time.Now().Format(time.TimeOnly), time.Since(r.begun).Seconds(), l.name, describeTimes(took))
	}
	cancel()
	watchers.Wait()
	missed := append(lapses, failed, r.checkDatabaseRan(ctx))
	for _, l := range loads {
		fmt.Printf("in all, %s: %s\n", l.name, describeTimes(times[l.name]))
		if findPercentile(times[l.name], 99) >= l.goal {
			missed = append(missed, fmt.Errorf("%s: the 99th percentile of a write is not under %v", l.name, l.goal))
		}
	}
	return errors.Join(missed...)
}

// applyLoad returns how long the writes took that ended under the load.
func (r *run) applyLoad(ctx context.Context, l load) ([]time.Duration, error) {
	end, err := l.begin(ctx, r)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", l.name, err)
	}
	r.writes.takeTimes()
	err = sleep.For(ctx, loadTime)
	took := r.writes.takeTimes()
	if len(took) == 0 {
		err = errors.Join(err, errors.New("no write was tried"))
	}
	if err = errors.Join(err, end()); err != nil {
		return took, fmt.Errorf("%s: %w", l.name, err)
	}
	return took, nil
}

// watchStatus asks one peer for the status until ctx ends, and returns the first lapse that it has shown.
func (m *mesh) watchStatus(ctx context.Context, peer int) (first error) {
	leader := ""
	for sleep.For(ctx, time.Second) == nil {
		s, err := status.FetchBy(ctx, m.clientOf(peer).Discovery().RESTClient())
		if ctx.Err() != nil {
			break
		}
		if err == nil {
			err = findLapse(s, leader)
			leader = s.Leaders.Store
		}
		if err != nil {
			err = fmt.Errorf("%s, status of %s: %w", time.Now().Format(time.TimeOnly), m.names[peer], err)
			if fmt.Println(err); first == nil {
				first = err
			}
		}
	}
	return first
}

// findLapse returns what is wrong with a cluster that has only work to do, and had this leader; "" is not known.
func findLapse(s *status.Mesh, leader string) error {
	if !s.Quorum {
		return errors.New("the quorum is lost")
	}
	if leader != "" && leader != s.Leaders.Store {
		return fmt.Errorf("%s leads instead of %s", s.Leaders.Store, leader)
	}
	for _, p := range s.Peers {
		if p.Health == "Dead" || !p.Ready {
			return fmt.Errorf("%s is %s, and %s", p.Name, p.Health, p.Status)
		}
	}
	return nil
}

// checkDatabaseRan fails if the pod that must not run twice was ended.
func (r *run) checkDatabaseRan(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryTime)
	defer cancel()
	if err := r.database.waitWriting(ctx); err != nil {
		return err
	}
	pod, err := r.mesh.clientOf(0).CoreV1().Pods(namespace).Get(ctx, "database-0", metav1.GetOptions{})
	if err != nil {
		return fmt.Errorf("read the database's pod: %w", err)
	}
	if all := pod.Status.ContainerStatuses; len(r.database.pods) != 1 || len(all) != 1 || all[0].RestartCount > 0 {
		return fmt.Errorf("the database was ended: it had %d pods, the last with %+v", len(r.database.pods), all)
	}
	return nil
}

func describeTimes(times []time.Duration) string {
	return fmt.Sprintf("%d writes; median %d ms, p99 %d ms, longest %d ms", len(times),
		findPercentile(times, 50).Milliseconds(), findPercentile(times, 99).Milliseconds(), findPercentile(times, 100).Milliseconds())
}

// findPercentile returns the least time that so many percent do not exceed; 0 of none.
func findPercentile(times []time.Duration, percent int) time.Duration {
	if len(times) == 0 {
		return 0
	}
	return slices.Sorted(slices.Values(times))[(len(times)*percent+99)/100-1]
}
