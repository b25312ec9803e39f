package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"skein.dev/skein/api/sleep"
	"skein.dev/skein/api/status"
)

// maxCompactionWait bounds the wait for the compaction entry, which the store
// writes five minutes after its last change.
const maxCompactionWait = 12 * time.Minute

// quietTime is the time without writes that must follow that entry before the
// measurement.
const quietTime = 20 * time.Second

// ownPrograms returns the cgroups of a peer's programs with their goals.
func ownPrograms() []programGoals {
	return []programGoals{{"daemon", "150", "60", "0.5"}, {"guard", "", "", ""}, {"engine", "", "", ""}}
}

type programGoals struct{ name, rss, anon, cpu string }

// snapshot has the counters of one peer.
type snapshot struct {
	store status.Store
	used  map[string]usage
}

// idlePods run on each idle mesh.
const idlePods = 100

// reportIdleMeshes lets two meshes of three rest side by side: one as it comes, and one with all off that can be.
func (b *bench) reportIdleMeshes(ctx context.Context) error {
	return b.withLab(ctx, 3, func(ctx context.Context, on *lab) error {
		return b.withLab(ctx, 3, func(ctx context.Context, off *lab) error {
			for _, l := range []*lab{on, off} {
				res, err := l.runLoad(ctx, "p1", "-kind", "pod", "-count", strconv.Itoa(idlePods), "-workers", "4", "-limit", fillWithin)
				if err = checkComplete(res, err, idlePods); err != nil {
					return fmt.Errorf("start pods: %w", err)
				}
			}
			beside, failed := &bench{options: b.options, report: newReport()}, make(chan error)
			go func() { failed <- beside.idlePeers(ctx, on, "all on") }()
			err := errors.Join(b.idlePeers(ctx, off, "all off"), <-failed)
			b.report.Figures = append(b.report.Figures, beside.report.Figures...)
			return err
		}, "--set", "monitoring=false,logging=false,dashboard=false")
	})
}

// idlePeers reports the memory, CPU time and writes of peers without work.
func (b *bench) idlePeers(ctx context.Context, l *lab, mesh string) error {
	still, err := b.standStill(ctx, l)
	if err != nil {
		return err
	}
	watch := l.peerCommand(ctx, "p1", l.program, "kubectl", "get", "pods", "-A", "-w")
	if err := watch.Start(); err != nil {
		return fmt.Errorf("start kubectl get -w: %w", err)
	}
	defer func() {
		_ = watch.Process.Kill() // it may have ended already
		_ = watch.Wait()         // says only that it was killed
	}()
	if err := sleep.For(ctx, 5*time.Second); err != nil { // for kubectl to start
		return err
	}
	before, err := takeSnapshots(ctx, l)
	if err != nil {
		return err
	}
	begin := time.Now()
	if err := sleep.For(ctx, b.idle); err != nil {
		return err
	}
	after, err := takeSnapshots(ctx, l)
	if err != nil {
		return err
	}
	took := time.Since(begin)
	m, err := l.meshStatus(ctx, "p1")
	if err != nil {
		return err
	}
	follower := l.peers[(slices.Index(l.peers, m.Leaders.Store)+1)%len(l.peers)]
	for i, p := range []string{m.Leaders.Store, follower} {
		b.reportIdle([]string{"the leader, ", "a follower, "}[i]+mesh, before[p], after[p], took)
		if !still {
			b.report.addNote("no compaction entry and %v of silence within %v", quietTime, maxCompactionWait)
		}
	}
	return nil
}

func (b *bench) reportIdle(peer string, before, after snapshot, took time.Duration) {
	for _, p := range ownPrograms() {
		u := after.used[p.name]
		cpu := (u.cpu - before.used[p.name].cpu) / took.Seconds() * 100
		what := "idle " + p.name + " of " + peer + ": "
		b.report.addFigure("idle", what+"RSS", float64(u.rss)/1024, "MiB", p.rss)
		b.report.addFigure("idle", what+"anonymous", float64(u.anon)/1024, "MiB", p.anon)
		b.report.addFigure("idle", what+"CPU", cpu, "% of a core", p.cpu)
	}
	window := took.Round(time.Second).String()
	b.report.addFigure("idle", "log of "+peer+": bytes in "+window, float64(after.store.Bytes-before.store.Bytes), "bytes", "0")
	b.report.addFigure("idle", "log of "+peer+": writes in "+window, float64(after.store.Appends-before.store.Appends), "writes", "0")
}

// standStill waits until history is compacted and no peer has written for a
// while, and reports whether that came to be in time.
func (b *bench) standStill(ctx context.Context, l *lab) (bool, error) {
	deadline := time.Now().Add(maxCompactionWait)
	since, last := time.Now(), map[string]uint64{}
	for time.Now().Before(deadline) {
		gone := true
		for _, p := range l.peers {
			m, err := l.meshStatus(ctx, p)
			if err != nil {
				return false, err
			}
			if m.Store.Appends != last[p] {
				last[p], since = m.Store.Appends, time.Now()
			}
			if gone, err = l.isCompacted(ctx, p, m.Revision, gone); err != nil {
				return false, err
			}
		}
		if gone && time.Since(since) >= quietTime {
			return true, nil
		}
		if err := sleep.For(ctx, quietTime/2); err != nil {
			return false, err
		}
	}
	return false, nil
}

// isCompacted asks a peer for the state just before revision: with the newest
// revision a compaction entry, there is no history and the answer is 410. It
// asks only if the peers before were compacted too.
func (l *lab) isCompacted(ctx context.Context, peer string, revision int64, others bool) (bool, error) {
	if !others {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	_, err := l.runKubectl(ctx, peer, "get", "--raw",
		fmt.Sprintf("/api/v1/namespaces?limit=1&resourceVersionMatch=Exact&resourceVersion=%d", revision-1))
	if err != nil && strings.Contains(err.Error(), "(Expired)") {
		return true, nil
	}
	return false, err
}

func takeSnapshots(ctx context.Context, l *lab) (map[string]snapshot, error) {
	all := map[string]snapshot{}
	for _, p := range l.peers {
		m, err := l.meshStatus(ctx, p)
		if err != nil {
			return nil, err
		}
		group, err := l.findCgroup(ctx, p)
		if err != nil {
			return nil, err
		}
		s := snapshot{store: m.Store, used: map[string]usage{}}
		for _, part := range ownPrograms() {
			if s.used[part.name], err = groupUsage(group, part.name); err != nil {
				return nil, err
			}
		}
		all[p] = s
	}
	return all, nil
}

// findCgroup finds a peer's cgroup by asking a process that the lab starts in
// it.
func (l *lab) findCgroup(ctx context.Context, peer string) (string, error) {
	raw, err := l.runOn(ctx, peer, "cat", "/proc/self/cgroup")
	if err != nil {
		return "", err
	}
	return peerGroup(string(raw), peer)
}

// peerGroup finds the peer's cgroup in the text of /proc/PID/cgroup, whose
// lines are ID:CONTROLLERS:PATH.
func peerGroup(text, peer string) (string, error) {
	for line := range strings.Lines(text) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(fields) != 3 {
			continue
		}
		for dir := fields[2]; len(dir) > 1; dir = filepath.Dir(dir) {
			if filepath.Base(dir) == peer && strings.HasPrefix(filepath.Base(filepath.Dir(dir)), "skein-lab-") {
				return dir, nil
			}
		}
	}
	return "", errors.New("peer " + peer + " has no cgroup of a lab")
}
