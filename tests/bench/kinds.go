package main

import (
	"context"
	"errors"
	"os/exec"
	"strings"
	"time"

	"skein.dev/skein/api/sleep"
)

// reportKinds installs real definitions of custom resources, and reports what that takes of a peer, and what
// another client feels of it.
func (b *bench) reportKinds(ctx context.Context, l *lab) error {
	dir := b.crds
	if dir == "" {
		module, err := runCommand(exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}", "sigs.k8s.io/gateway-api"))
		if err != nil {
			return err
		}
		dir = strings.TrimSpace(string(module)) + "/config/crd/standard"
	}
	reportRSS := func(when string) error {
		u, err := l.daemonUsage(ctx, "p1")
		b.report.addFigure("kinds", "RSS "+when, float64(u.rss)/1024, "MiB", "")
		return err
	}
	if err := errors.Join(sleep.For(ctx, time.Minute), reportRSS("of a peer, a minute after its start")); err != nil {
		return err
	}
	var reads loadResult
	read := make(chan error, 1)
	go func() {
		var err error
		reads, err = l.runLoad(ctx, "p2", "-kind", "get", "-limit", "10s")
		read <- err
	}()
	began := time.Now()
	out, err := l.runKubectl(ctx, "p1", "apply", "--server-side", "-f", dir)
	b.report.addFigure("kinds", "kubectl apply of the definitions", time.Since(began).Seconds(), "s", "")
	b.report.addNote("%d objects", strings.Count(string(out), "\n"))
	if err = errors.Join(err, reportRSS("when they are installed"), <-read); err != nil {
		return err
	}
	b.report.addFigure("kinds", "GET at another peer meanwhile, p99", reads.P99, "ms", "")
	b.report.addNote("%d requests%s", reads.Count, describeErrors(reads))
	return errors.Join(sleep.For(ctx, time.Minute), reportRSS("a minute later"))
}
