//go:build linux && !clientonly

package cli

import (
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"skein.dev/skein/daemon"
)

func newWitness(c Config) *cobra.Command {
	var cfg daemon.WitnessConfig
	var name string
	var given joinToken
	cmd := &cobra.Command{
		Use:   "witness [ADDRESS --token-file FILE]",
		Short: "Run a witness: a third vote that lets a two-peer cluster survive the loss of either",
		Long: "witness votes in a cluster's store and keeps the tail of its log, encrypted. It runs no pods, has neither the cluster's " +
			"state nor its keys, opens no port and does not need root. It stays in the foreground. On its first run it joins the cluster at " +
			"ADDRESS with a token from `skein token create --witness`; later it needs neither.",
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			// A witness that has joined keeps its name, whatever the machine is called by now.
			if cfg.Name, err = daemon.ChooseName(name); err != nil && len(args) > 0 {
				return err
			}
			cfg.Address = strings.Join(args, "")
			cfg.ReadToken = sync.OnceValues(func() (string, error) { return given.readToken(c.Streams.In) })
			if err := daemon.RunWitness(cmd.Context(), cfg, c.Streams.ErrOut); err != nil {
				c.printError(err)
				return exitCode(daemon.ExitCode(err))
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&cfg.DataDir, "data-dir", "/var/lib/skein-witness", "directory for the witness's key and log")
	cmd.Flags().StringVar(&name, "name", "", "name of the witness in the cluster (default: the host name)")
	cmd.Flags().StringVar(&cfg.LogLevel, "log-level", "info", "debug, info, warn or error")
	given.addFlags(cmd.Flags())
	return cmd
}
