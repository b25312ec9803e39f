package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"skein.dev/skein/api/sleep"
)

// recoveryTime is how long a mesh may take to be well again after a fault has ended, on a
// machine that has much else to do.
const recoveryTime = 4 * time.Minute

// writes knows when the mesh acknowledged its last write, and how long writes take.
type writes struct {
	mu      sync.Mutex // guards the fields below
	last    time.Time
	gap     time.Duration // the longest since takeGap
	longest time.Duration
	times   []time.Duration // of the attempts since takeTimes
}

// recordAttempt notes how long a client has waited for the answer to a write.
func (w *writes) recordAttempt(took time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.times = append(w.times, took)
}

// takeTimes returns the times of the attempts since the last call.
func (w *writes) takeTimes() []time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	times := w.times
	w.times = nil
	return times
}

func (w *writes) record() {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if !w.last.IsZero() {
		w.gap = max(w.gap, now.Sub(w.last))
		w.longest = max(w.longest, w.gap)
	}
	w.last = now
}

// takeGap returns the longest time between two writes since the last call.
func (w *writes) takeGap() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	gap := w.gap
	w.gap = 0
	return gap
}

func (w *writes) longestGap() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.longest
}

// injectFault lets one fault happen, ends it, and waits until the mesh is well again.
func (r *run) injectFault(ctx context.Context, kind faultKind, f fault) error {
	victims, err := r.chooseVictims(ctx, f)
	if err != nil {
		return err
	}
	r.writes.takeGap()
	before := r.database.node
	begun := time.Now()
	err = r.applyVerbs(ctx, kind.begin, kind.each, victims)
	if err == nil {
		err = sleep.For(ctx, f.lasts)
	}
	if err == nil {
		err = r.applyVerbs(ctx, kind.end, kind.each, victims)
	}
	if err != nil {
		return fmt.Errorf("%v: %w", f, err)
	}
	ended := time.Now()
	recovery, cancel := context.WithTimeout(ctx, recoveryTime)
	defer cancel()
	if err := r.mesh.waitHealthy(recovery); err != nil {
		return fmt.Errorf("%v: %w", f, err)
	}
	well := time.Since(ended)
	if err := r.database.waitWriting(recovery); err != nil {
		return fmt.Errorf("%v: %w", f, err)
	}
	others := slices.DeleteFunc(slices.Clone(r.mesh.names), func(name string) bool { return slices.Contains(victims, name) })
	asked, err := countRequests(r.requests, others, begun, time.Now())
	if err != nil {
		return err
	}
	fmt.Printf("%s +%4.0f s  %s (%s): %.1f s without a write, well %.0f s after its end; elsewhere %d of %d requests failed\n",
		begun.Format(time.TimeOnly), begun.Sub(r.begun).Seconds(), f, strings.Join(victims, " "),
		r.writes.takeGap().Seconds(), well.Seconds(), asked.no, asked.yes+asked.no)
	pause, late := r.database.takeFigures()
	if pause >= 1 || late > 0 || before != r.database.node {
		fmt.Printf("%18sthe database paused for %.1f s, was on %s and is on %s; %d writes of a replaced pod\n", "", pause, before, r.database.node, late)
	}
	if !kind.suspends {
		r.lateWrites += late
	}
	return sleep.For(ctx, f.rest)
}

// chooseVictims returns the names of the peers that the fault is to hit.
func (r *run) chooseVictims(ctx context.Context, f fault) ([]string, error) {
	var names []string
	for _, v := range f.victims {
		names = append(names, r.mesh.names[v])
	}
	first := names[0]
	switch f.target {
	case databaseNode:
		first = r.database.node
	case storeLeader:
		s, err := r.mesh.fetchStatus(ctx)
		if err != nil {
			return nil, fmt.Errorf("find the leader: %w", err)
		}
		first = s.Leaders.Store
	}
	if i := slices.Index(names, first); i > 0 {
		names[i] = names[0]
	}
	names[0] = first
	return names, nil
}

// applyVerbs runs verbs of the lab, and some of our own, on peers.
func (r *run) applyVerbs(ctx context.Context, verbs []string, each bool, names []string) error {
	for _, verb := range verbs {
		groups := [][]string{names}
		if each && !slices.Contains([]string{"cut", "heal", "start", "up"}, verb) {
			groups = nil
			for _, name := range names {
				groups = append(groups, []string{name})
			}
		}
		results := make([]error, len(groups))
		var all sync.WaitGroup
		for i, group := range groups {
			all.Go(func() { results[i] = r.applyVerb(ctx, verb, group) })
		}
		all.Wait()
		if err := errors.Join(results...); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) applyVerb(ctx context.Context, verb string, names []string) error {
	var err error
	switch verb {
	case "fill":
		return r.mesh.fillDisk(ctx, names[0])
	case "make-room":
		return r.mesh.makeRoom(names[0])
	case "clock-ahead":
		return r.mesh.stepClock(ctx, names[0], time.Hour)
	case "clock-behind":
		return r.mesh.stepClock(ctx, names[0], -time.Hour)
	case "clock-right":
		return r.mesh.stepClock(ctx, names[0], 0)
	case "declare-off", "declare-on":
		return r.mesh.declareOff(ctx, names[0], verb == "declare-off")
	case "up":
		return r.mesh.startPeers(ctx)
	case "heal":
		_, err = r.mesh.runLab(ctx, verb)
	case "start": // all at once: after a loss of most, one alone waits for the others
		_, err = r.mesh.runLab(ctx, "up")
	case "leave": // a disk of its own goes with it
		_ = unix.Unmount(filepath.Join(r.mesh.dir, names[0], "raft"), unix.MNT_DETACH) // it may have none
		fallthrough
	default:
		_, err = r.mesh.runLab(ctx, append(strings.Fields(verb), names...)...)
	}
	return err
}
