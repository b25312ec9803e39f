package cli

import (
	"fmt"
	"runtime"

	"github.com/spf13/cobra"
)

func newVersion(c Config) *cobra.Command {
	var out output
	cmd := &cobra.Command{
		Use:   "version",
		Short: "Print the version of this binary",
		Long:  "version prints the version of this binary. `skein kubectl version` also shows the cluster's version, and `skein status` that of every peer.",
		Args:  cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			if out.format == "" {
				_, err := fmt.Fprintln(c.Streams.Out, versionLine(c))
				return err
			}
			return out.writeResult(c.Streams.Out, describeProgram(c.Version), nil)
		},
	}
	out.addFlag(cmd.Flags())
	cmd.Flags().Bool("client", true, "accepted for compatibility with kubectl; only this binary's version is printed")
	return cmd
}

func versionLine(c Config) string {
	return fmt.Sprintf("skein %s %s %s/%s", c.Version, runtime.Version(), runtime.GOOS, runtime.GOARCH)
}
