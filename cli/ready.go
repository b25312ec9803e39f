//go:build linux && !clientonly

package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/status"
	"skein.dev/skein/daemon"
	"skein.dev/skein/guard"
)

const (
	// readyWithin bounds the wait for a peer that makes progress.
	readyWithin = 3 * time.Minute
	// stuckAfter bounds the time without progress, failingAfter the same while a part
	// of the peer fails.
	stuckAfter   = 20 * time.Second
	failingAfter = 8 * time.Second
	// quorumAfter is the time before the mesh is asked whether it has a quorum.
	quorumAfter = 5 * time.Second
	// quorumWithin bounds that question.
	quorumWithin = 3 * time.Second
	// troubledAfter bounds the wait for a peer with a known problem, such as a missing
	// quorum: further steps that it reaches do not make it Ready.
	troubledAfter = 20 * time.Second
	// probeAfter is the time that the probe of pods' traffic has to take back a finding
	// from before the start.
	probeAfter = 15 * time.Second
	// lookEvery is the interval between two looks at the starting peer.
	lookEvery = time.Second
)

// errNotReady says that the peer runs and is not Ready.
var errNotReady = errors.New("not Ready")

// errStopped says that the peer was stopped while it started.
var errStopped = errors.New("it was stopped while it started")

// startProgress is one observation of a peer that starts.
type startProgress struct {
	step     string        // what it is waited for
	failing  bool          // a part of it does not run
	noQuorum bool          // it has no quorum: its own work brings it no further
	cpuTime  time.Duration // what it has had of the processors, or waited for them
}

// waitPolicy decides when to give up waiting for a peer: one that makes progress, or is
// busy on a slow machine, gets more time than one that does nothing. It is pure.
type waitPolicy struct {
	last         startProgress
	lastLook     time.Time
	begun        time.Time // the first look
	lastProgress time.Time // when it was last seen to get on
	troubled     time.Time // since when it has had a known problem; zero: it has none
}

// isExhausted takes in an observation and reports whether to give up.
func (p *waitPolicy) isExhausted(now time.Time, s startProgress) bool {
	busy := s.cpuTime-p.last.cpuTime > now.Sub(p.lastLook)/5 && !s.failing && !s.noQuorum
	if p.lastLook.IsZero() || s.step != p.last.step || busy {
		p.lastProgress = now
	}
	if p.lastLook.IsZero() {
		p.begun = now
	}
	if !s.failing && !s.noQuorum {
		p.troubled = time.Time{}
	} else if p.troubled.IsZero() {
		p.troubled = now
	}
	p.last, p.lastLook = s, now
	if known := now.Sub(p.troubled); now.Sub(p.begun) >= troubledAfter && (s.noQuorum && known >= 2*lookEvery || s.failing && known >= failingAfter) {
		return true
	}
	if s.failing {
		return now.Sub(p.lastProgress) >= failingAfter
	}
	return now.Sub(p.lastProgress) >= stuckAfter
}

// waitReady waits until the peer is Ready and prints each step that it reaches. Its error
// wraps errNotReady, with the reason, if the peer runs on.
func (l *launch) waitReady(ctx context.Context, ended <-chan error) error {
	waiting, cancel := context.WithTimeout(ctx, readyWithin)
	defer cancel()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	w := &startWatcher{cfg: l.peer, admin: adminClient{path: l.peer.Kubeconfig}, begun: time.Now(), step: "the store and the API"}
	l.printStep("peer %s starts: waiting for %s", l.peer.Name, w.step)
	var p waitPolicy
	for said := w.step; ; {
		select {
		case err := <-ended:
			return guardEnded(l.peer, cmp.Or(err, errStopped))
		case <-waiting.Done():
			if ctx.Err() != nil {
				return fmt.Errorf("peer %s: interrupted while it started", l.peer.Name)
			}
			return w.explainNotReady(ctx)
		case <-tick.C:
		}
		if w.isReady(waiting) {
			return nil
		}
		if w.step != said {
			said = w.step
			l.printStep("peer %s: the API answers; waiting for %s", l.peer.Name, said)
		}
		if now := time.Now(); now.Sub(p.lastLook) >= lookEvery && p.isExhausted(now, w.readProgress(waiting)) {
			return w.explainNotReady(ctx)
		}
	}
}

// startWatcher observes a peer that starts.
type startWatcher struct {
	cfg      daemon.Config
	admin    adminClient
	begun    time.Time
	noQuorum bool   // by its last answer
	step     string // what is waited for
	last     error  // why it is not there yet
	engine   error  // why the container engine of another program did not answer

	traffic      error     // why the probe of pods' traffic keeps the Node from being Ready
	trafficSince time.Time // when that was first seen
}

// isReady reports whether the peer is Ready as the mesh sees it, not only as its own
// replica remembers.
func (w *startWatcher) isReady(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, lookEvery)
	defer cancel()
	if w.cfg.APIOnly() {
		w.last = w.admin.getJSON(ctx, "/readyz", nil)
		return w.last == nil
	}
	if w.engine = daemon.ProbeEngine(ctx, w.cfg); w.engine != nil {
		w.last = w.engine
		return false // the mesh may still remember the Node as it was before
	}
	at := "/api/v1/nodes/" + w.cfg.Name
	var remembered, now corev1.Node
	if w.last = w.admin.getJSON(ctx, at+"?resourceVersion=0", &remembered); w.last != nil {
		return false
	}
	w.step = "the node"
	w.noteTraffic(&remembered, time.Now())
	if w.last = judgeNode(&remembered); w.last != nil {
		return false
	}
	w.step = "the other peers"
	if w.last = w.admin.getJSON(ctx, at, &now); w.last == nil {
		w.last = judgeNode(&now)
	}
	return w.last == nil
}

// noteTraffic records whether the probe of pods' traffic has found a fault on the node.
func (w *startWatcher) noteTraffic(n *corev1.Node, now time.Time) {
	if w.traffic == nil {
		w.trafficSince = now
	}
	w.traffic = nil
	for _, c := range n.Status.Conditions {
		if _, atFault := status.ParseProbeReason(c.Reason); c.Type == status.PodTrafficFails && atFault {
			w.traffic = errors.New(c.Message)
		}
	}
}

// readProgress observes the daemon: whether a part fails, and how much CPU time it has
// had.
func (w *startWatcher) readProgress(ctx context.Context) startProgress {
	s := startProgress{step: w.step, failing: len(daemon.ReadFailures(w.cfg)) > 0 || w.engine != nil}
	s.failing = s.failing || w.traffic != nil && time.Since(w.trafficSince) >= probeAfter
	if d, ok := w.askGuard(ctx); ok {
		s.failing = s.failing || d.State == guard.Crashing
		s.cpuTime = measureWork(d.PID)
	}
	if !s.failing && time.Since(w.begun) > quorumAfter {
		if mesh := w.fetchMesh(ctx); mesh != nil {
			w.noQuorum = !mesh.Quorum
		}
	}
	s.noQuorum = w.noQuorum
	return s
}

// askGuard returns the state of the daemon as its guard reports it.
func (w *startWatcher) askGuard(ctx context.Context) (guard.Guard, bool) {
	ctx, cancel := context.WithTimeout(ctx, lookEvery)
	defer cancel()
	r, err := guard.Ask(ctx, w.cfg.StateDir, guard.Look)
	if i := slices.IndexFunc(r.Guards, func(g guard.Guard) bool { return g.Name == guard.Daemon }); err == nil && i >= 0 {
		return r.Guards[i], true
	}
	return guard.Guard{}, false
}

// explainNotReady returns why the peer is not Ready, from the best source there is: the
// mesh's quorum, without which parts fail too, the failures of its parts, its container
// engine, the probe of pods' traffic, the daemon's last log line, or else the last request
// that failed.
func (w *startWatcher) explainNotReady(ctx context.Context) error {
	not := func(why error) error { return fmt.Errorf("peer %s: %w: %w", w.cfg.Name, errNotReady, why) }
	if mesh := w.fetchMesh(ctx); mesh != nil && !mesh.Quorum {
		return not(mesh.CheckQuorum())
	}
	if failing := daemon.ReadFailures(w.cfg); len(failing) > 0 {
		var words []string
		for _, part := range slices.Sorted(maps.Keys(failing)) {
			words = append(words, part+" does not run: "+failing[part])
		}
		return not(errors.New(strings.Join(words, "; ")))
	}
	if w.engine != nil {
		return not(w.engine)
	}
	if w.traffic != nil {
		return hint.Add(not(w.traffic), "`skein status` says where to look")
	}
	log := filepath.Join(w.cfg.DataDir, daemon.LogFile)
	if d, ok := w.askGuard(ctx); ok && d.LastExit != "" && d.Starts > 1 {
		return not(fmt.Errorf("its daemon ended %d times (%s): %s", d.Starts-1, d.LastExit, lastWords(log)))
	}
	return hint.Add(not(fmt.Errorf("still waiting for %s: %w", w.step, w.last)), "more is in "+log)
}

// fetchMesh returns the status as the peer has it, nil if it does not say.
func (w *startWatcher) fetchMesh(ctx context.Context) *status.Mesh {
	cfg, err := clientcmd.BuildConfigFromFlags("", w.cfg.Kubeconfig)
	if err != nil {
		return nil // the kubeconfig is not written yet
	}
	mesh, err := fetchStatus(ctx, cfg, quorumWithin)
	if err != nil {
		return nil // explainNotReady says why the API does not answer
	}
	return mesh
}

// measureWork returns the time that the threads of a process have run or waited for a
// processor; 0 where the kernel does not count that.
func measureWork(pid int) time.Duration {
	var sum time.Duration
	files, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))
	if err != nil {
		return 0
	}
	for _, f := range files {
		raw, err := os.ReadFile(f)
		if err != nil {
			continue // it has ended
		}
		for i, text := range bytes.Fields(raw) { // ran, waited, how often
			if n, err := strconv.ParseInt(string(text), 10, 64); err == nil && i < 2 {
				sum += time.Duration(n)
			}
		}
	}
	return sum
}

// adminClient reads from the peer's API with the administrator's kubeconfig, which
// the daemon writes anew when it starts: before that its certificate may have
// expired, or the machine moved.
type adminClient struct {
	path    string
	written time.Time
	host    string
	client  *http.Client // not client-go's, which logs each response that is cut off
}

// getJSON gets path and decodes the response into out, if that is not nil.
func (a *adminClient) getJSON(ctx context.Context, path string, out any) error {
	if err := a.loadKubeconfig(); err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, a.host+path, nil)
	if err != nil {
		return fmt.Errorf("ask %s: %w", a.host, err)
	}
	req.Header.Set("Accept", "application/json")
	resp, err := a.client.Do(req)
	if err != nil {
		return fmt.Errorf("ask the API: %w", err)
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("ask %s: %s", a.host+path, resp.Status)
	}
	if out == nil {
		return nil
	}
	if err := json.NewDecoder(resp.Body).Decode(out); err != nil {
		return fmt.Errorf("read the response of %s: %w", a.host, err)
	}
	return nil
}

func (a *adminClient) loadKubeconfig() error {
	file, err := os.Stat(a.path)
	if err != nil {
		return fmt.Errorf("read kubeconfig: %w", err)
	}
	if a.client != nil && file.ModTime().Equal(a.written) {
		return nil
	}
	cfg, err := clientcmd.BuildConfigFromFlags("", a.path)
	if err != nil {
		return fmt.Errorf("read kubeconfig: %w", err)
	}
	client, err := rest.HTTPClientFor(cfg)
	if err != nil {
		return fmt.Errorf("make client: %w", err)
	}
	a.host, a.client, a.written = strings.TrimSuffix(cfg.Host, "/"), client, file.ModTime()
	return nil
}
