//go:build linux && !clientonly

package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/daemon"
)

func newRecover(c Config) *cobra.Command {
	var at ownPeerFlags
	var yes bool
	var join string
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Recover the cluster from this peer after a permanent loss of quorum",
		Long: "recover makes this machine's peer the only voter, with the data in its copy of the store. Use it when the cluster " +
			"has permanently lost its quorum: it refuses as long as enough voters respond or can be started. Containers keep running. " +
			"Other peers that are running, or come back later, detect the recovery and rejoin automatically.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := at.loadPeer()
			if err != nil {
				return err
			}
			if cmd.Flags().Changed("join") {
				return c.joinSibling(cmd.Context(), cfg, join, yes)
			}
			plan, err := daemon.FindRecovery(cmd.Context(), cfg, yes, c.stepPrinter())
			if err != nil {
				return err
			}
			if !yes {
				return hint.Add(fmt.Errorf("nothing was changed. With --yes %s", plan), "add --yes to do it")
			}
			return c.recoverMesh(cmd.Context(), cfg, plan)
		},
	}
	at.addFlag(cmd.Flags())
	cmd.Flags().StringVar(&join, "join", "", "if the cluster was recovered twice: abandon this peer's cluster and join that of the named peer")
	cmd.Flags().BoolVar(&yes, "yes", false, "do it")
	return cmd
}

func (c Config) recoverMesh(ctx context.Context, cfg daemon.Config, plan *daemon.Recovery) error {
	c.stepPrinter()("stopping " + cfg.Name + "; its containers keep running")
	if err := c.stopPeer(ctx, cfg, false); err != nil {
		return err
	}
	if err := daemon.RequestRecovery(cfg); err != nil {
		return hint.Add(err, "`skein start` starts the peer as it was")
	}
	l := &launch{Config: c, peer: cfg, detach: true}
	if err := l.run(ctx); err != nil {
		return err
	}
	line := "the cluster continues from " + cfg.Name
	if len(plan.Others) > 0 {
		line += "; rejoining automatically: " + strings.Join(plan.Others, ", ")
	}
	if len(plan.Lost) > 0 {
		line += "; use `skein remove NAME` for those that are permanently lost: " + strings.Join(plan.Lost, ", ")
	}
	c.stepPrinter()(line)
	return nil
}

// joinSibling moves this machine's peer to the other of two clusters, in which the named peer is.
func (c Config) joinSibling(ctx context.Context, cfg daemon.Config, name string, yes bool) error {
	sibling, err := daemon.FindSibling(ctx, cfg, name)
	if err != nil {
		return err
	}
	if !yes {
		return hint.Add(fmt.Errorf("nothing was changed. With --yes %s joins the cluster of %s, and keeps its volumes; "+
			"data written only to its current cluster is lost, and pods unknown to the other cluster are stopped", cfg.Name, name), "add --yes to do it")
	}
	c.stepPrinter()("stopping " + cfg.Name + "; its containers keep running")
	if err := c.stopPeer(ctx, cfg, false); err != nil {
		return err
	}
	if err := sibling.Join(ctx); err != nil {
		return hint.Append(err, "nothing is lost: try again, or run `skein start --detach` and check with `skein status` whether there are still two clusters")
	}
	l := &launch{Config: c, peer: cfg, detach: true}
	if err := l.run(ctx); err != nil {
		return err
	}
	c.stepPrinter()(fmt.Sprintf("%s is in the cluster of %s; its old store is set aside for some days, and `skein status` says where", cfg.Name, name))
	return nil
}
