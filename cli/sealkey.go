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
		Use: "sealing-key", Short: "List and rotate the keys that encrypt Secrets in the store",
		Long: "Secrets are sealed (encrypted) in the store with a cluster key. rotate creates a new key and re-encrypts all Secrets with it; " +
			"they stay readable on every peer throughout. New keys are kept in the store, encrypted with the keyring's key, which every " +
			"full peer has in its data directory: anyone with a copy of that key can also decrypt the new ones. " +
			"Resources covered by --encryption-provider-config are not affected.",
	}
	cmd.AddCommand(
		c.newSealKeyVerb("list", "List the keys, starting with the active one, and how much each has encrypted", "GET", ""),
		c.newSealKeyVerb("rotate", "Create a new key and re-encrypt everything with it", "POST", "sealed all secrets with a new key"),
		c.newSealKeyVerb("rewrite", "Finish an interrupted rotation: re-encrypt whatever still uses an old key", "PUT", "sealed all secrets with the first key"),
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
			what: "sealing keys", hint: "`skein sealing-key list` shows the progress, `rewrite` continues",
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
