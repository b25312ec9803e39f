package cli

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"skein.dev/skein/api/setting"
)

// newSetting makes the verbs for the settings of the whole mesh.
func newSetting(c Config) *cobra.Command {
	cmd := &cobra.Command{Use: "setting", Short: "List and change the settings that all peers share"}
	cmd.AddCommand(newSettingList(c), newSettingChange(c))
	return cmd
}

func newSettingList(c Config) *cobra.Command {
	var out output
	cmd := &cobra.Command{
		Use: "list", Short: "List the settings that all peers share", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := out.checkFormat(); err != nil {
				return err
			}
			var list setting.List
			if err := c.askMesh(cmd.Context(), meshRequest{verb: "GET", path: setting.Path, what: "list settings"}, &list); err != nil {
				return err
			}
			return out.writeResult(c.Streams.Out, list.Settings, func(w io.Writer) {
				escapeFields(&list)
				_, _ = fmt.Fprintln(w, "NAME\tVALUE\tDEFAULT\tMEANING")
				for _, s := range list.Settings {
					_, _ = fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", s.Name, s.Value, s.Default, s.Meaning)
				}
			})
		},
	}
	out.addFlag(cmd.Flags())
	return cmd
}

func newSettingChange(c Config) *cobra.Command {
	return &cobra.Command{
		Use: "change NAME VALUE", Short: "Change a setting for all peers, at once and without a restart", Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			var list setting.List
			return c.askMesh(cmd.Context(), meshRequest{
				verb: "PUT", path: setting.Path, query: map[string]string{"name": args[0], "value": args[1]},
				what: "change setting", hint: "`skein setting list` lists the settings", done: "set " + args[0] + " to " + args[1],
			}, &list)
		},
	}
}
