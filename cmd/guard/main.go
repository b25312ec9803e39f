// Command guard supervises one peer's daemon and containerd (package guard).
// Its invariant: it links neither Kubernetes nor containerd, so that it stays
// small enough to be locked in memory on every machine.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"

	"golang.org/x/sys/unix"

	"skein.dev/skein/guard"
)

const usage = "usage: guard CONFIG.json"

func main() {
	err := run(os.Args[1:])
	if refused, ok := errors.AsType[*guard.ConfigError](err); ok {
		if refused.Message != "" { // else it was written to this stderr
			fmt.Fprintln(os.Stderr, refused.Message)
		}
		os.Exit(guard.ExitConfig)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "skein:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) == 2 && args[0] == guard.WatchdogArg {
		return runWatchdog(args[1])
	}
	if len(args) == 2 && args[0] == guard.FollowArg {
		return runFollower(args[1])
	}
	if len(args) != 1 {
		return fmt.Errorf("guard: %s", usage)
	}
	if args[0] == guard.StageArg {
		return guard.Stage()
	}
	// The first signal stops in order, a second one at once.
	ctx, stop := signal.NotifyContext(context.Background(), unix.SIGTERM, unix.SIGINT)
	defer stop()
	context.AfterFunc(ctx, stop)
	log := guard.NewLog(os.Stderr).With("component", "guard")
	for {
		cfg, err := guard.Load(args[0])
		if err != nil {
			return err
		}
		cfg.Log = log
		g, err := guard.New(cfg)
		if err != nil {
			return err
		}
		if err := g.Run(ctx); err != nil || g.Successor() == "" {
			return err
		}
		err = guard.Become(g.Successor(), args[0])
		log.ErrorContext(ctx, "another guard cannot take over, this one goes on", "error", err)
	}
}

func runWatchdog(config string) error {
	ctx, stop := signal.NotifyContext(context.Background(), unix.SIGTERM, unix.SIGINT)
	defer stop()
	cfg, err := guard.Load(config)
	if err != nil {
		return err
	}
	cfg.Log = guard.NewLog(os.Stderr).With("component", "watchdog")
	return guard.RunWatchdog(ctx, cfg)
}

func runFollower(stateDir string) error {
	ctx, stop := signal.NotifyContext(context.Background(), unix.SIGTERM, unix.SIGINT)
	defer stop()
	signal.Ignore(unix.SIGCHLD) // the guard may be this process's child: it must leave no zombie
	return guard.Follow(ctx, stateDir, func(state string) {
		if err := guard.NotifySystemd(state); err != nil {
			fmt.Fprintln(os.Stderr, "skein:", err)
		}
	})
}
