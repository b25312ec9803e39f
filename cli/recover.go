//go:build linux && !clientonly

package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/client-go/tools/clientcmd"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/status"
	"skein.dev/skein/daemon"
)

func newRecover(c Config) *cobra.Command {
	var at ownPeerFlags
	var yes bool
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Go on from this peer after most voters are lost for good",
		Long: "recover makes this machine's peer the only voter of the mesh, with all that its copy holds. It is for a mesh that " +
			"has lost its quorum for good: as long as enough voters answer or can be started, it refuses. Containers run on. " +
			"Other peers that live, or come back later, find that out and join by themselves.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := at.loadPeer()
			if err != nil {
				return err
			}
			plan, err := c.planRecovery(cmd.Context(), cfg)
			if err != nil {
				return err
			}
			if !yes {
				return hint.Add(fmt.Errorf("%s", plan), "add --yes to do it")
			}
			return c.recoverMesh(cmd.Context(), cfg, plan)
		},
	}
	at.addFlag(cmd.Flags())
	cmd.Flags().BoolVar(&yes, "yes", false, "do it")
	return cmd
}

// planRecovery asks this machine's peer whether the mesh may go on from it.
func (c Config) planRecovery(ctx context.Context, cfg daemon.Config) (*daemon.Recovery, error) {
	admin, err := clientcmd.BuildConfigFromFlags("", cfg.Kubeconfig)
	if err != nil {
		return nil, fmt.Errorf("read kubeconfig: %w", err)
	}
	c.stepPrinter()("asking all peers how far their logs reach")
	m, err := status.Fetch(ctx, admin)
	if err != nil {
		return nil, hint.Add(fmt.Errorf("ask peer %s for the state of the mesh: %w", cfg.Name, err), "`skein start --detach` starts it, also without the others")
	}
	return daemon.PlanRecovery(m, cfg.Name)
}

func (c Config) recoverMesh(ctx context.Context, cfg daemon.Config, plan *daemon.Recovery) error {
	c.stepPrinter()("stopping " + cfg.Name + "; its containers run on")
	if err := stopPeer(ctx, cfg, false); err != nil {
		return err
	}
	if err := daemon.RequestRecovery(cfg); err != nil {
		return hint.Add(err, "`skein start` starts the peer as it was")
	}
	l := &launch{Config: c, peer: cfg, detach: true}
	if err := l.run(ctx); err != nil {
		return err
	}
	line := "the mesh goes on from " + cfg.Name
	if len(plan.Others) > 0 {
		line += "; joining it again by themselves: " + strings.Join(plan.Others, ", ")
	}
	if len(plan.Lost) > 0 {
		line += "; `skein remove NAME` takes out who is lost for good: " + strings.Join(plan.Lost, ", ")
	}
	c.stepPrinter()(line)
	return nil
}
