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
		Short: "Give two peers a third vote from this machine, so that either of them may be lost",
		Long: "witness votes in the store of a mesh and keeps the end of its log, encrypted. It runs no pods, has neither the cluster's " +
			"state nor a key of it, opens no port and needs no root. It stays in the foreground. The first time it joins the mesh at " +
			"ADDRESS with a token of `skein token create --witness`; later it needs neither.",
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
	cmd.Flags().StringVar(&name, "name", "", "what the mesh calls it (default: the host name)")
	cmd.Flags().StringVar(&cfg.LogLevel, "log-level", "info", "debug, info, warn or error")
	given.addFlags(cmd.Flags())
	return cmd
}
