package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/api/status"
)

// lossWorkload is a Service with a pod on every peer, and a Deployment of one pod that is made anew in
// each round (%d) and prefers a peer (%s).
const lossWorkload = `apiVersion: v1
kind: Service
metadata: {name: everywhere}
spec: {selector: {app: everywhere}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: everywhere}
spec:
  selector: {matchLabels: {app: everywhere}}
  template:
    metadata: {labels: {app: everywhere}}
    spec: {containers: [{name: c, image: "skein.dev/examples/hello:v1"}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: mover}
spec:
  selector: {matchLabels: {app: mover}}
  template:
    metadata: {labels: {app: mover}, annotations: {round: "%d"}}
    spec:
      terminationGracePeriodSeconds: 1
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - {weight: 100, preference: {matchFields: [{key: metadata.name, operator: In, values: [%s]}]}}
      containers: [{name: c, image: "skein.dev/examples/hello:v1"}]
`

// loss is how long after a power cut things were done. All times begin before the cut and include
// the programs that look: they are some 0.1 s too long.
type loss struct{ write, dead, endpoint, moved time.Duration }

// reportLosses cuts the power of the store's leader again and again.
func (b *bench) reportLosses(ctx context.Context, l *lab) error {
	var all []loss
	for round := range b.losses {
		ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
		one, err := l.loseLeader(ctx, round)
		cancel()
		if err != nil {
			return fmt.Errorf("loss %d: %w", round+1, err)
		}
		fmt.Fprintf(os.Stderr, "loss %d of %d: write %v, dead %v, endpoint %v, pod %v\n", round+1, b.losses, one.write, one.dead, one.endpoint, one.moved)
		all = append(all, one)
	}
	for _, f := range []struct {
		what, goal string
		of         func(loss) time.Duration
	}{
		{"next write", "2", func(l loss) time.Duration { return l.write }},
		{"death known to all", "5", func(l loss) time.Duration { return l.dead }},
		{"endpoint out of all kernels", "5", func(l loss) time.Duration { return l.endpoint }},
		{"the same, after the death was known", "1", func(l loss) time.Duration { return max(0, l.endpoint-l.dead) }},
		{"pod Ready elsewhere", "12", func(l loss) time.Duration { return l.moved }},
	} {
		var times []time.Duration
		for _, one := range all {
			times = append(times, f.of(one))
		}
		slices.Sort(times)
		b.report.addFigure("losses", f.what+", median", percentile(times, 50).Seconds(), "s", "")
		b.report.addFigure("losses", fmt.Sprintf("%s, worst of %d", f.what, len(times)), slices.Max(times).Seconds(), "s", f.goal)
	}
	return nil
}

// loseLeader cuts the leader's power once, and starts it again.
func (l *lab) loseLeader(ctx context.Context, round int) (one loss, err error) {
	victim, endpoint, err := l.prepareLoss(ctx, round)
	if err != nil {
		return one, err
	}
	others := slices.DeleteFunc(slices.Clone(l.peers), func(name string) bool { return name == victim })
	cut := time.Now()
	var errs [4]error
	var looking sync.WaitGroup
	if _, err := l.runSkein(ctx, "lab", "cut", "--lab-dir", l.dir, victim); err != nil {
		return one, err
	}
	looking.Go(func() { _, errs[0] = l.runSkein(ctx, "lab", "kill", "--lab-dir", l.dir, victim) })
	looking.Go(func() {
		errs[1] = retryUntilDone(ctx, func() error {
			_, err := l.runKubectl(ctx, others[0], "annotate", "--overwrite", "namespace", "default", "round="+strconv.Itoa(round))
			return err
		})
		one.write = time.Since(cut)
	})
	looking.Go(func() {
		for _, peer := range others {
			_, err := l.runOn(ctx, peer, "sh", "-c", "while nft list ruleset | grep -qwF "+endpoint+"; do sleep 0.05; done")
			errs[2] = errors.Join(errs[2], err)
		}
		one.endpoint = time.Since(cut)
		errs[3] = l.waitMoved(ctx, others[0], victim)
		one.moved = time.Since(cut)
	})
	looking.Wait()
	for _, peer := range others {
		m, err := l.meshStatus(ctx, peer)
		if err != nil {
			return one, err
		}
		for _, p := range m.Peers {
			if p.Name == victim && p.Health == string(member.Dead) {
				one.dead = max(one.dead, p.Since.Sub(cut))
			}
		}
	}
	_, healed := l.runSkein(ctx, "lab", "heal", "--lab-dir", l.dir)
	_, started := l.runSkein(ctx, "lab", "start", "--lab-dir", l.dir, victim)
	return one, errors.Join(append(errs[:], healed, started)...)
}

// prepareLoss returns the leader of a mesh that is well, once the Deployment's pod runs there, and the
// address of its endpoint, which all peers have in their rules.
func (l *lab) prepareLoss(ctx context.Context, round int) (victim, endpoint string, err error) {
	var m *status.Mesh
	if err := retryUntilDone(ctx, func() (err error) {
		if m, err = l.meshStatus(ctx, "p1"); err == nil && (!m.Healthy || m.Tolerates == 0) {
			err = errors.New(m.Outlook)
		}
		return err
	}); err != nil {
		return "", "", err
	}
	victim, manifest := m.Leaders.Store, filepath.Join(l.dir, "losses.yaml")
	if err := os.WriteFile(manifest, fmt.Appendf(nil, lossWorkload, round, victim), 0o600); err != nil {
		return "", "", fmt.Errorf("write manifest: %w", err)
	}
	for _, args := range [][]string{{"apply", "-f", manifest}, {"rollout", "status", "deployment/mover"}, {"rollout", "status", "daemonset/everywhere"}} {
		if _, err := l.runKubectl(ctx, victim, args...); err != nil {
			return "", "", err
		}
	}
	nodes, err := l.runKubectl(ctx, victim, "get", "pods", "-l", "app=mover", "-o", "jsonpath={.items[?(@.metadata.annotations.round==\""+strconv.Itoa(round)+"\")].spec.nodeName}")
	if err != nil || string(nodes) != victim {
		return "", "", errors.Join(fmt.Errorf("the pod that is to move is on %q, not on %s", nodes, victim), err)
	}
	err = retryUntilDone(ctx, func() error {
		raw, err := l.runKubectl(ctx, victim, "get", "pods", "-l", "app=everywhere", "--field-selector", "spec.nodeName="+victim, "-o", "jsonpath={.items[0].status.podIP}")
		endpoint = string(raw)
		for _, peer := range l.peers {
			if err == nil {
				_, err = l.runOn(ctx, peer, "sh", "-c", "nft list ruleset | grep -qwF "+endpoint)
			}
		}
		return err
	})
	return victim, endpoint, err
}

// waitMoved waits until the Deployment has a pod that is Ready on another peer than the victim.
func (l *lab) waitMoved(ctx context.Context, peer, victim string) error {
	return retryUntilDone(ctx, func() error {
		raw, err := l.runKubectl(ctx, peer, "get", "pods", "-l", "app=mover", "--field-selector", "spec.nodeName!="+victim,
			"-o", `jsonpath={.items[*].status.conditions[?(@.type=="Ready")].status}`)
		if err == nil && !strings.Contains(string(raw), "True") {
			err = errors.New("no pod is Ready elsewhere")
		}
		return err
	})
}

// retryUntilDone returns the last error of do if ctx ends first.
func retryUntilDone(ctx context.Context, do func() error) error {
	for {
		if err := do(); err == nil || sleep.For(ctx, 100*time.Millisecond) != nil {
			return err
		}
	}
}
