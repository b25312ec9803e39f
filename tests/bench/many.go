package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"time"

	"skein.dev/skein/api/sleep"
)

// peersPerCore is how many peers a machine carries. Fifty on two cores do not come to rest.
const peersPerCore = 13

// onMany lets a mesh of one grow by peers that run no pods, and reports at each size what they
// cost the first one, which leads the store.
func (b *bench) onMany(ctx context.Context, l *lab) error {
	token, err := l.runOn(ctx, "p1", l.program, "token", "create", "--uses", "100")
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(l.dir, "token"), token, 0o600); err != nil {
		return fmt.Errorf("write token: %w", err)
	}
	first, err := l.meshStatus(ctx, "p1")
	if err != nil {
		return err
	}
	peers := 1
	for _, size := range []int{3, 10, 25, 50, 100} {
		if size > peersPerCore*runtime.NumCPU() {
			break
		}
		for ; peers < size; peers++ {
			if err := l.joinHollow(ctx, first.Peers[0].Address, peers); err != nil {
				return err
			}
		}
		if err := b.reportLeader(ctx, l, size); err != nil {
			return fmt.Errorf("%d peers: %w", size, err)
		}
	}
	return nil
}

// joinHollow starts the nth peer without an engine, on ports of its own at the first one's address.
func (l *lab) joinHollow(ctx context.Context, address string, n int) error {
	name := "h" + strconv.Itoa(n)
	dir := filepath.Join(l.dir, name)
	_, err := l.runOn(ctx, "p1", l.program, "join", address, "--token-file", filepath.Join(l.dir, "token"), "--detach",
		"--config", os.DevNull, "--engine", "none", "--name", name, "--address", address,
		"--port", strconv.Itoa(20000+n), "--guard-port", strconv.Itoa(21000+n), "--node-port", strconv.Itoa(22000+n),
		"--data-dir", dir, "--state-dir", dir+"r", "--kubeconfig-out", dir+".yaml")
	return err
}

// reportLeader reports the CPU time of the store's leader at rest, and for each write.
func (b *bench) reportLeader(ctx context.Context, l *lab, size int) error {
	const settle = 15 * time.Second // until votes and roles are spread
	var used [2]usage
	for i, pause := range []time.Duration{settle, b.each} {
		err := sleep.For(ctx, pause)
		if err == nil {
			used[i], err = l.daemonUsage(ctx, "p1")
		}
		if err != nil {
			return err
		}
	}
	m, err := l.meshStatus(ctx, "p1")
	if err != nil {
		return err
	}
	if m.Leaders.Store != "p1" {
		return fmt.Errorf("the lead has gone to %q: this machine may be too small for so many", m.Leaders.Store)
	}
	what := fmt.Sprintf("leader of %d peers", size)
	b.report.addFigure("many", what+" at rest: CPU", (used[1].cpu-used[0].cpu)/b.each.Seconds()*100, "% of a core", "10")
	return b.reportLoad(ctx, l, "p1", "create", "ConfigMap creates, "+what+", c=1", 1, "")
}
