package cli

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"skein.dev/skein/api/sealkey"
)

// newSealKey makes the verbs for the keys that encrypt Secrets in the store.
func newSealKey(c Config) *cobra.Command {
	cmd := &cobra.Command{
		Use: "sealing-key", Short: "List and replace the keys that secrets are sealed with in the store",
		Long: "Secrets are sealed in the store by a key of the mesh. rotate makes a new one and seals all secrets anew with it; " +
			"they are readable all the time, on every peer. New keys are in the store, sealed by the keyring's, which every " +
			"full peer has in its data directory: whoever has copied that opens the new ones too. " +
			"What --encryption-provider-config names is not touched.",
	}
	cmd.AddCommand(
		c.newSealKeyVerb("list", "List the keys, the one that seals first, and how much each has sealed", "GET", ""),
		c.newSealKeyVerb("rotate", "Make a new key and seal everything anew with it", "POST", "sealed all secrets anew with a new key"),
		c.newSealKeyVerb("rewrite", "Seal anew what is not under the first key, after a rotation that was cut off", "PUT", "sealed all secrets with the first key"),
	)
	return cmd
}

// newSealKeyVerb makes a verb that sends a request to a peer and prints the keys as they
// are afterwards. done is the message after a change.
func (c Config) newSealKeyVerb(use, short, verb, done string) *cobra.Command {
	var out output
	cmd := &cobra.Command{Use: use, Short: short, Args: cobra.NoArgs, RunE: func(cmd *cobra.Command, _ []string) error {
		if err := out.checkFormat(); err != nil {
			return err
		}
		var list sealkey.List
		if err := c.askMesh(cmd.Context(), meshRequest{
			verb: verb, path: sealkey.Path, done: done,
			what: "sealing keys", hint: "`skein sealing-key list` shows how far it is, `rewrite` goes on",
		}, &list); err != nil {
			return err
		}
		return out.writeResult(c.Streams.Out, list.Keys, func(w io.Writer) { printSealKeys(w, list) })
	}}
	out.addFlag(cmd.Flags())
	return cmd
}

func printSealKeys(w io.Writer, list sealkey.List) {
	escapeFields(&list)
	_, _ = fmt.Fprintln(w, "ID\tCREATED\tUSE\tVALUES")
	for _, k := range list.Keys {
		created, use := "with the cluster", "opens"
		if k.Created != nil {
			created = k.Created.Format(time.RFC3339)
		}
		if k.Seals {
			use = "seals and opens"
		}
		_, _ = fmt.Fprintf(w, "%s\t%s\t%s\t%d\n", k.ID, created, use, k.Values)
	}
}
