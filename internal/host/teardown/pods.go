package teardown

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/guard"
	"skein.dev/skein/internal/host/agentdirs"
	"skein.dev/skein/internal/host/cgroups"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/kubelet/shutdown"
)

// progressPeriod is the time between two lines about pods that have not stopped yet.
const progressPeriod = 5 * time.Second

// StopPods stops the containers of the peer that c describes with their preStop hooks and grace
// periods, as a shutdown of the machine does; say tells the progress. [EndContainers] must follow:
// what could not be stopped in order is told, and left to that. It fails only when ctx ends, or
// the daemon cannot be stopped.
func StopPods(ctx context.Context, c Config, say func(string)) error {
	if c.APIOnly {
		return nil
	}
	containers, err := findContainers(c)
	var pods []string
	if err == nil {
		pods, err = containers.ListPods(ctx)
	}
	if err != nil && ctx.Err() == nil && cgroups.HasProcesses(filepath.Join(c.CgroupParent, "kubepods")) {
		say(fmt.Sprintf("warning: the containers are killed without their grace period: %v", err))
	}
	if len(pods) == 0 {
		return ctx.Err()
	}
	say(fmt.Sprintf("stopping the pods of %s (%d): each has its grace period, up to %v", c.Name, len(pods), shutdown.HaltStages()[0].Grace))
	watching, cancel := context.WithCancel(ctx)
	var progress sync.WaitGroup
	progress.Go(func() { tellRunningPods(watching, containers, say) })
	var unstopped error
	// What counts is what still runs: the daemon may be stopped, or end in the middle.
	_ = guard.HaltPods(ctx, c.StateDir)
	if left, _ := containers.ListPods(ctx); len(left) > 0 {
		// The daemon first, or it would start them again.
		if err = guard.Stop(ctx, c.StateDir, guard.StopDaemon); err == nil {
			unstopped = containers.Stop(ctx)
		}
	}
	cancel()
	progress.Wait()
	if ctx.Err() != nil {
		return hint.Add(fmt.Errorf("stop the pods of %s: %w", c.Name, ctx.Err()),
			"they are still stopping: `skein stop --all --now` kills them, `skein stop` and `skein start` start them again")
	}
	if unstopped != nil {
		say("warning: not all containers stopped gracefully: " + parts.FirstLine(unstopped))
	}
	return err
}

func findContainers(c Config) (shutdown.Containers, error) {
	e, err := c.Engine()
	if err != nil {
		return shutdown.Containers{}, err
	}
	return shutdown.Containers{Endpoint: e.Endpoint(), Node: c.Name, PodsDir: filepath.Join(agentdirs.KubeletPath(c.DataDir), "pods")}, nil
}

// tellRunningPods names the pods that still run, again and again until ctx ends.
func tellRunningPods(ctx context.Context, containers shutdown.Containers, say func(string)) {
	for sleep.For(ctx, progressPeriod) == nil {
		if pods, _ := containers.ListPods(ctx); len(pods) > 0 { // without an answer there is nothing to tell
			say("waiting for " + JoinSome(pods))
		}
	}
}

// JoinSome lists the first few names, and counts the others.
func JoinSome(names []string) string {
	const most = 10
	if len(names) <= most {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
}

// StopRemovedPods gives the containers of a peer that is no member their grace periods. First the watchdog
// is left with nobody to ask for the lease: it kills the pods that must not run twice when that runs out,
// however long their grace periods are.
func StopRemovedPods(ctx context.Context, c Config) error {
	if err := (guard.LeasePeers{}).Save(c.StateDir); err != nil {
		return err
	}
	containers, err := findContainers(c)
	if err != nil {
		return err
	}
	return containers.Stop(ctx)
}
