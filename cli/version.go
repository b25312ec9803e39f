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
		Short: "Print the version of this program",
		Long:  "version prints the version of this program. `skein kubectl version` also asks the cluster, `skein status` every peer.",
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
	cmd.Flags().Bool("client", true, "as for kubectl: this program's version is all that is printed")
	return cmd
}

func versionLine(c Config) string {
	return fmt.Sprintf("skein %s %s %s/%s", c.Version, runtime.Version(), runtime.GOOS, runtime.GOARCH)
}
