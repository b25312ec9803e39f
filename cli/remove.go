//go:build linux && !clientonly

package cli

import (
	"github.com/spf13/cobra"

	"skein.dev/skein/daemon"
)

func newRemove(c Config) *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:     "remove NAME",
		Aliases: []string{"rm"},
		Short:   "Remove a permanently lost machine from the cluster",
		Long: "remove deletes a peer that can no longer run `skein leave`: its vote, its Node and its pods, then its record. " +
			"Until then a lost machine keeps its vote, and one more loss may stop the cluster. It also removes a witness.",
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			cfg, err := c.clientConfig()
			if err != nil {
				return err
			}
			ctx, stop := untilHangup(cmd.Context())
			defer stop()
			if err := daemon.Remove(ctx, c.addWaits(cfg, "remove "+args[0]), args[0], force, c.stepPrinter()); err != nil {
				return c.target.explainError(err)
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "remove the peer even if it is running")
	return cmd
}
