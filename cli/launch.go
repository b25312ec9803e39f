//go:build linux && !clientonly

package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/daemon"
	"skein.dev/skein/guard"
)

// launch starts a peer, for the verbs up, join and start.
type launch struct {
	Config

	peer   daemon.Config
	detach bool
	// found is set if the peer makes a new cluster: if it does not become Ready,
	// nothing but this is left.
	found *daemon.Found
}

func (l *launch) printStep(format string, args ...any) {
	l.stepPrinter()(fmt.Sprintf(format, args...))
}

// checkRunning reports whether the peer runs. For `start --detach`, which units and
// scripts say again and again, nothing is left to do then; it fails where the peer was to
// run otherwise: in the foreground, or with other settings.
func (c Config) checkRunning(ctx context.Context, p *peerFlags, settings []string) (bool, error) {
	if _, err := guard.Ask(ctx, p.config.StateDir, guard.Look); err != nil {
		return false, nil //nolint:nilerr // no guard answers, so it does not run
	}
	err := fmt.Errorf("peer %s: it runs already", p.config.Name)
	switch {
	case len(settings) > 0:
		return true, hint.Add(err, "`skein stop` first: "+strings.Join(settings, ", ")+" takes effect when it starts")
	case !p.detach:
		return true, hint.Add(err, "`skein status` shows the cluster, `skein stop` stops the peer")
	}
	c.stepPrinter()(fmt.Sprintf("peer %s runs already", p.config.Name))
	return true, nil
}

// listSettings returns the flags on the command line that set how a peer runs.
func listSettings(flags *pflag.FlagSet) []string {
	var out []string
	flags.Visit(func(f *pflag.Flag) {
		if f.Name != "detach" && f.Name != "config" && f.Name != "data-dir" {
			out = append(out, "--"+f.Name)
		}
	})
	return out
}

// run starts the guard, which starts the rest, and waits until the peer is
// Ready. Detached it then returns; otherwise it stays until the guard ends or
// the user interrupts, and then stops the peer.
func (l *launch) run(ctx context.Context) error {
	l.printAdvice(ctx)
	begin := time.Now()
	ended, err := l.startGuard(ctx)
	if err == nil {
		err = l.waitReady(ctx, ended)
	}
	if err != nil && l.found != nil {
		l.printStep("removing what was created")
		if slices.ContainsFunc(hint.Of(err), func(text string) bool { return strings.Contains(text, l.peer.DataDir) }) {
			err = errors.New(err.Error()) // without the hint: the log that it names goes
		}
		if stays := l.dismantlePeer(context.WithoutCancel(ctx), l.peer, false); stays != nil {
			return errors.Join(err, stays)
		}
		return errors.Join(err, l.found.RemoveMade())
	}
	runsOn := errors.Is(err, errNotReady)
	if l.detach && (err == nil || runsOn) {
		l.startService(ctx)
	}
	switch {
	case err == nil:
		l.sayReady(time.Since(begin))
	case ctx.Err() != nil:
	case runsOn && l.detach:
		return hint.Append(err, "the peer keeps running and becomes Ready once that is fixed: `skein status` shows it, `skein stop` stops it")
	case runsOn: // as any program in the foreground, it ends when the peer does
		l.printError(hint.Append(err, "the peer keeps running and becomes Ready once that is fixed; Ctrl-C stops it"))
	default:
		return err
	}
	if err == nil && l.detach {
		return nil
	}
	select {
	case err := <-ended:
		return guardEnded(l.peer, err)
	case <-ctx.Done():
		l.printStep("stopping; the containers keep running")
		return l.stopPeer(context.WithoutCancel(ctx), l.peer, false)
	}
}

func (l *launch) printAdvice(ctx context.Context) {
	silenceGRPC()
	for _, line := range daemon.Advise(ctx, l.peer) {
		l.printStep("warning: %s", line)
	}
}

func (l *launch) sayReady(after time.Duration) {
	at := ""
	if now, err := daemon.FindPeer(l.peer.DataDir); err == nil && len(now.Addresses) > 0 && !now.IsBehindNAT() { // it may have moved
		at = fmt.Sprintf("; others reach it at %s, port %d", now.Addresses[0], now.Port)
	}
	l.printStep("peer %s is Ready after %.1f s%s; kubeconfig: %s", l.peer.Name, after.Seconds(), at, l.peer.Kubeconfig)
	if l.found != nil && l.peer.Kubeconfig == daemon.DefaultConfig().Kubeconfig { // else it would not find the peer
		l.printStep("next: run `skein token create` to add another machine")
	}
}

// startGuard starts the peer's guard and returns a channel that gets the error of its
// end.
func (l *launch) startGuard(ctx context.Context) (<-chan error, error) {
	exe, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("find the skein binary: %w", err)
	}
	if l.isMachinesOwn() {
		if err := loadEnvironment(); err != nil {
			return nil, err
		}
	}
	made, err := daemon.Prepare(ctx, l.peer, exe)
	if err != nil {
		return nil, err
	}
	path := filepath.Join(l.peer.StateDir, daemon.GuardFile)
	if err := made.Config.Save(path); err != nil {
		return nil, err
	}
	cmd, err := guard.Start(made.Guard, path, filepath.Join(l.peer.DataDir, daemon.GuardLog))
	if err != nil {
		return nil, err
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	return ended, nil
}

// guardEnded returns the error of a guard that ended by itself: the last line of its log,
// which repeats the daemon's if that refused to run.
func guardEnded(cfg daemon.Config, err error) error {
	if err == nil {
		return nil
	}
	words := lastWords(filepath.Join(cfg.DataDir, daemon.GuardLog))
	if words == "" || errors.Is(err, errStopped) {
		words = err.Error()
	}
	return hint.Add(fmt.Errorf("peer %s: it does not run: %s", cfg.Name, words), "more is in "+filepath.Join(cfg.DataDir, daemon.LogFile))
}

// lastWords returns the last line of a log: the error with which its program ended.
func lastWords(path string) string {
	raw, err := os.ReadFile(path)
	if err != nil {
		return ""
	}
	lines := strings.Split(strings.TrimSpace(string(raw)), "\n")
	return strings.TrimPrefix(lines[len(lines)-1], "skein: ")
}

// stopAll stops the peer with containerd and the containers, which get their grace periods
// unless now is set.
func (c Config) stopAll(ctx context.Context, cfg daemon.Config, now bool) error {
	if !now {
		if err := daemon.StopPods(ctx, cfg, c.stepPrinter()); err != nil {
			return err
		}
	}
	return c.stopPeer(ctx, cfg, true)
}

// stopPeer stops guard and daemon, and with all set kills containerd and the
// containers too. A peer that does not run is stopped.
func (c Config) stopPeer(ctx context.Context, cfg daemon.Config, all bool) error {
	return c.showWait(ctx, "stop "+cfg.Name, func(ctx context.Context) error { return stopGuard(ctx, cfg, all) })
}

func stopGuard(ctx context.Context, cfg daemon.Config, all bool) error {
	if !all {
		return guard.Stop(ctx, cfg.StateDir, guard.StopDaemon)
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := guard.Stop(ctx, cfg.StateDir, guard.StopAll); err != nil {
		return err
	}
	return daemon.EndContainers(ctx, cfg)
}
