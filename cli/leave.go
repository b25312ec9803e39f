//go:build linux && !clientonly

package cli

import (
	"context"
	"errors"
	"fmt"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/daemon"
	"skein.dev/skein/internal/timeflag"
)

// leaveWithin is the default bound for leaving the mesh, the pods' grace periods
// included.
const leaveWithin = 2 * time.Minute

func newStop(c Config) *cobra.Command {
	var at ownPeerFlags
	var all, now bool
	cmd := &cobra.Command{
		Use:   "stop",
		Short: "Stop this machine's peer; its containers keep running",
		Long: "stop shuts down the peer's daemon until the next start. If the peer is the only voter, another peer " +
			"takes over its vote first. Containers keep running, unless --all is given: then they are stopped with their preStop hooks and grace periods, " +
			"up to two minutes.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if now && !all {
				return hint.Add(errors.New("--now: without --all no container is stopped"), "add --all, or leave out --now")
			}
			cfg, err := at.loadPeer()
			if err != nil {
				return err
			}
			return c.stopOwnPeer(cmd.Context(), cfg, all, now)
		},
	}
	at.addFlag(cmd.Flags())
	cmd.Flags().BoolVar(&all, "all", false, "also stop the containers and containerd")
	cmd.Flags().BoolVar(&now, "now", false, "with --all: kill the containers without their grace periods")
	return cmd
}

func (c Config) stopOwnPeer(ctx context.Context, cfg daemon.Config, all, now bool) error {
	say, loss, next := c.stepPrinter(), "", "`skein start` starts it again"
	// One that cannot be asked is stopped all the same: maybe that is why.
	around, err := daemon.LookAround(ctx, cfg)
	switch {
	case err == nil && around.Gone != nil:
		next = fmt.Sprintf("It %s: `skein join` adds the machine again, `skein reset --yes` only removes what is left", around.Gone)
	case err == nil && around.Here != nil:
		loss = around.Loss()
	}
	if loss != "" {
		say(loss)
	}
	state := "its containers keep running"
	if all {
		state, err = "and so have its containers", c.stopAll(ctx, cfg, now)
	} else {
		err = c.stopPeer(ctx, cfg, false)
	}
	if err != nil {
		return err
	}
	if loss != "" {
		state += "; " + judgeHandover(ctx, cfg)
	}
	say(fmt.Sprintf("%s has stopped, %s. %s", cfg.Name, state, next))
	return nil
}

// judgeHandover reports whether the other peers have a quorum without this one.
func judgeHandover(ctx context.Context, cfg daemon.Config) string {
	after, err := daemon.LookAround(ctx, cfg)
	switch {
	case err != nil || after.There == nil:
		return "no other peer answers"
	case after.There.Quorum:
		return "the other peers keep the cluster running"
	}
	return strings.Join(after.Others, ", ") + " can change nothing until it is back"
}

// leaveFlags say how a peer leaves the mesh.
type leaveFlags struct {
	timeout time.Duration
	force   bool
	now     bool // containers that are left are killed
}

func newLeave(c Config) *cobra.Command {
	var at ownPeerFlags
	var how leaveFlags
	cmd := &cobra.Command{
		Use:   "leave",
		Short: "Drain this machine's peer and remove it from the cluster",
		Long: "leave evicts the peer's pods, as `kubectl drain` does, so that they run elsewhere, removes its vote and its records, " +
			"and stops the peer. `skein reset` then removes its data. Anything that blocks an eviction is reported; if the peer cannot " +
			"leave in time, it stays as it was.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := at.loadPeer()
			if err != nil {
				return err
			}
			around, err := daemon.LookAround(cmd.Context(), cfg)
			if err != nil {
				return err
			}
			reset := "`skein reset --yes` removes its data"
			if volumes := daemon.DescribeVolumes(cmd.Context(), cfg); volumes != "" && around.CanLeave() == nil {
				c.stepPrinter()("volumes that stay on this machine, where no pod can use them until it joins again: " + volumes)
				reset = "`skein reset --yes --keep-volumes` removes its other data"
			}
			if err := c.leaveMesh(cmd.Context(), cfg, around, how); err != nil {
				return err
			}
			c.stepPrinter()(fmt.Sprintf("%s has left the cluster; remaining peers: %s. %s from here, `skein join` adds the machine again",
				cfg.Name, strings.Join(around.Others, ", "), reset))
			return nil
		},
	}
	at.addFlag(cmd.Flags())
	cmd.Flags().DurationVar(&how.timeout, "timeout", leaveWithin, "how long to wait for the peer to leave")
	timeflag.AllowDays(cmd.Flags())
	cmd.Flags().BoolVar(&how.force, "force", false, "evict pods even if a PodDisruptionBudget protects them")
	return cmd
}

// leaveMesh takes the peer out of the mesh and stops it with all its containers.
func (c Config) leaveMesh(ctx context.Context, cfg daemon.Config, around *daemon.Surroundings, how leaveFlags) error {
	if err := around.CanLeave(); err != nil {
		return err
	}
	if around.Here == nil { // its pods cannot be evicted, and other nodes will run them
		if loss := around.Loss(); loss != "" { // its API may hang while it votes
			return hint.Add(fmt.Errorf("%s does not answer, and stays as it is: %s", cfg.Name, loss),
				"run `skein stop && skein start --detach`, then try again")
		}
		if err := c.stopAll(ctx, cfg, how.now); err != nil {
			return err
		}
	}
	leaving, cancel := context.WithTimeout(ctx, how.timeout)
	defer cancel()
	leaving, stop := untilHangup(leaving)
	defer stop()
	if err := around.Leave(leaving, cfg, how.force, c.stepPrinter()); err != nil {
		return err
	}
	return c.stopAll(ctx, cfg, how.now)
}

// untilHangup ends ctx also when the terminal goes, as that of a broken SSH session
// does: what was begun is undone then.
func untilHangup(ctx context.Context) (context.Context, context.CancelFunc) {
	return signal.NotifyContext(ctx, syscall.SIGHUP)
}

// resetFlags say how a peer is removed from its machine.
type resetFlags struct{ force, keepVolumes, now bool }

func newReset(c Config) *cobra.Command {
	var at ownPeerFlags
	var yes bool
	var how resetFlags
	cmd := &cobra.Command{
		Use:   "reset",
		Short: "Remove the peer, its containers and all its data from this machine",
		Long: "reset takes the peer out of the cluster, as `skein leave` does, and removes it and all its data from this machine. " +
			"On a cluster's only peer it deletes the cluster. The pods' volumes are deleted too, unless --keep-volumes is given. " +
			"Files in the data directory that Skein did not create are kept.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := at.loadPeer()
			if err != nil {
				return err
			}
			around, err := daemon.LookAround(cmd.Context(), cfg)
			if err != nil && !how.force {
				return hint.Add(err, "`skein reset --yes --force` removes the peer without checking the cluster")
			}
			volumes := daemon.DescribeVolumes(cmd.Context(), cfg)
			if !yes {
				return explainReset(describeReset(cfg, around), volumes, how.keepVolumes)
			}
			switch {
			case volumes == "":
			case how.keepVolumes:
				c.stepPrinter()("volumes that are kept: " + volumes)
			default:
				c.stepPrinter()("volumes that are deleted with the peer: " + volumes)
			}
			return c.resetPeer(cmd.Context(), cfg, around, how)
		},
	}
	at.addFlag(cmd.Flags())
	cmd.Flags().BoolVar(&yes, "yes", false, "do it")
	cmd.Flags().BoolVar(&how.force, "force", false, "reset even if the peer cannot leave and the cluster may stop working without it")
	cmd.Flags().BoolVar(&how.keepVolumes, "keep-volumes", false, "leave the pods' volumes on the disk, for when the machine joins again under the same name")
	cmd.Flags().BoolVar(&how.now, "now", false, "kill the containers that are not evicted, without their grace periods")
	return cmd
}

// explainReset returns the error of a reset without --yes: what it would remove.
func explainReset(what, volumes string, keepVolumes bool) error {
	switch {
	case volumes == "":
	case keepVolumes:
		what += "; but not the pods' volumes: " + volumes
	default:
		return hint.Add(fmt.Errorf("reset removes %s; and the pods' volumes, of which there is no other copy: %s", what, volumes),
			"add --yes to do it, and --keep-volumes to leave these on the disk")
	}
	return hint.Add(fmt.Errorf("reset removes %s", what), "add --yes to do it")
}

// describeReset says what a reset removes.
func describeReset(cfg daemon.Config, around *daemon.Surroundings) string {
	switch {
	case around == nil:
		return fmt.Sprintf("all data of the peer %s in %s", cfg.Name, cfg.DataDir)
	case around.Gone != nil:
		return fmt.Sprintf("what is left in %s of the peer %s, which %s", cfg.DataDir, cfg.Name, around.Gone)
	case len(around.Others) == 0:
		return fmt.Sprintf("the cluster and everything in it: %s is its only peer, and no other machine has its data", cfg.Name)
	}
	return fmt.Sprintf("%s from the cluster (remaining peers: %s), and all its data in %s", cfg.Name, strings.Join(around.Others, ", "), cfg.DataDir)
}

func (c Config) resetPeer(ctx context.Context, cfg daemon.Config, around *daemon.Surroundings, how resetFlags) error {
	state := "is gone from this machine"
	if around != nil && around.Gone == nil && len(around.Others) > 0 {
		switch err := c.leaveMesh(ctx, cfg, around, leaveFlags{timeout: leaveWithin, force: how.force, now: how.now}); {
		case err == nil:
			state = "has left the cluster and " + state
		case !how.force:
			return refuseReset(around, err)
		default:
			state += "; the other peers still list it: `skein remove " + cfg.Name + "` there"
		}
	}
	if err := c.dismantlePeer(ctx, cfg, how.now); err != nil {
		return err
	}
	if err := daemon.RemoveState(cfg); err != nil {
		return err
	}
	if err := daemon.RemoveData(cfg, !how.keepVolumes); err != nil {
		return err
	}
	if remains := daemon.DescribeRemains(cfg); remains != "" {
		c.stepPrinter()(remains)
	}
	c.stepPrinter()(fmt.Sprintf("%s %s. `skein join` makes the machine a peer again, `skein up` a new cluster", cfg.Name, state))
	return nil
}

// refuseReset returns why the mesh cannot let the peer go, and what is lost if it is
// reset all the same.
func refuseReset(around *daemon.Surroundings, why error) error {
	if loss := around.LossForGood(); loss != "" {
		why = fmt.Errorf("%w; without a handover: %s", why, loss)
	}
	return fmt.Errorf("nothing was removed: %w", hint.Append(why, "`skein reset --yes --force` removes it anyway"))
}

// dismantlePeer stops the peer and removes all of it but its files.
func (c Config) dismantlePeer(ctx context.Context, cfg daemon.Config, now bool) error {
	if err := c.stopAll(ctx, cfg, now); err != nil {
		return err
	}
	return daemon.Clean(ctx, cfg)
}

// makeRoom removes a peer that has left its mesh, or was removed from it, from dataDir,
// so that the machine may join anew.
func (c Config) makeRoom(ctx context.Context, dataDir string) error {
	gone, err := daemon.ReadFarewell(dataDir)
	if err != nil || gone == nil {
		return err
	}
	old, err := daemon.LoadConfig(dataDir)
	if err != nil {
		return err
	}
	c.stepPrinter()(fmt.Sprintf("removing what is left of the peer %s, which %s", old.Name, gone))
	if err := c.dismantlePeer(ctx, old, false); err != nil {
		return err
	}
	if err := daemon.RemoveState(old); err != nil {
		return err
	}
	return daemon.RemoveDataUnasked(old)
}
