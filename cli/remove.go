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
		Short:   "Take a machine out of the mesh that is lost for good",
		Long: "remove takes a peer out that cannot say `skein leave` any more: its vote, its Node and its pods go, then its record. " +
			"Until then a lost machine keeps its vote, and one more loss may stop the mesh. A witness is taken out this way, too.",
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
	cmd.Flags().BoolVar(&force, "force", false, "remove it though it lives")
	return cmd
}
