package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/tokenkey"
)

// newAccountKey makes the verbs for the keys that sign service account tokens.
func newAccountKey(c Config) *cobra.Command {
	cmd := &cobra.Command{
		Use: "service-account-key", Short: "List, rotate and drop the signing keys of service account tokens",
		Long: "Service account tokens are signed with one key that all full peers share. " +
			"rotate creates a new key for new tokens; tokens signed with the old key stay valid until it is dropped. " +
			"Bound tokens are renewed within an hour. Tokens in Secrets are never renewed: recreate them before dropping their key.",
	}
	cmd.AddCommand(
		c.newAccountKeyVerb("list", "List the keys, starting with the signing key", "GET", ""),
		c.newAccountKeyVerb("rotate", "Sign new tokens with a new key", "POST", "made a new key for service account tokens"),
		newAccountKeyDrop(c),
	)
	return cmd
}

func newAccountKeyDrop(c Config) *cobra.Command {
	var force bool
	var out output
	cmd := &cobra.Command{
		Use: "drop ID", Short: "Delete a key and invalidate all tokens signed with it", Args: cobra.ExactArgs(1),
		Long: "drop invalidates all tokens signed with the key. It is refused for an hour after the key was replaced, " +
			"because pods still use such tokens. Put `--` before an ID that begins with a hyphen.",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := out.checkFormat(); err != nil {
				return err
			}
			if !force {
				var list tokenkey.List
				if err := c.askMesh(cmd.Context(), meshRequest{verb: "GET", path: tokenkey.Path, what: "service account keys"}, &list); err != nil {
					return err
				}
				if err := checkReplaced(list, args[0], time.Now()); err != nil {
					return err
				}
			}
			return c.requestAccountKeys(cmd.Context(), out, "DELETE", args[0], "dropped the key "+args[0])
		},
	}
	out.addFlag(cmd.Flags())
	cmd.Flags().BoolVar(&force, "force", false, "drop the key even if running pods use its tokens; the API rejects them until they are renewed")
	return cmd
}

// renewWithin bounds the use of a bound token by a running pod: the kubelet renews it
// before an hour has passed.
const renewWithin = time.Hour

// checkReplaced fails while pods may use tokens of a key that was replaced.
func checkReplaced(list tokenkey.List, id string, now time.Time) error {
	i := slices.IndexFunc(list.Keys, func(k tokenkey.Key) bool { return k.ID == id })
	if i < 0 {
		return nil // the mesh says so itself
	}
	var replaced time.Time // when the next key came
	for _, k := range list.Keys {
		later := k.Created != nil && (list.Keys[i].Created == nil || k.Created.After(*list.Keys[i].Created))
		if later && (replaced.IsZero() || k.Created.Before(replaced)) {
			replaced = *k.Created
		}
	}
	safe := replaced.Add(renewWithin)
	if replaced.IsZero() || !now.Before(safe) {
		return nil
	}
	return hint.Add(
		fmt.Errorf("service account key %s: it was replaced %v ago, and running pods still use tokens that it signed: the API would refuse them", id, now.Sub(replaced).Round(time.Second)),
		"try again after "+safe.Local().Format("15:04")+", when they have new ones; --force does it now",
	)
}

// newAccountKeyVerb makes a verb without arguments. done is the message after a change.
func (c Config) newAccountKeyVerb(use, short, verb, done string) *cobra.Command {
	var out output
	cmd := &cobra.Command{Use: use, Short: short, Args: cobra.NoArgs, RunE: func(cmd *cobra.Command, _ []string) error {
		if err := out.checkFormat(); err != nil {
			return err
		}
		return c.requestAccountKeys(cmd.Context(), out, verb, "", done)
	}}
	out.addFlag(cmd.Flags())
	return cmd
}

// requestAccountKeys sends a request to a peer and prints the keys as they are afterwards.
func (c Config) requestAccountKeys(ctx context.Context, out output, verb, id, done string) error {
	var list tokenkey.List
	if err := c.askMesh(ctx, meshRequest{
		verb: verb, path: tokenkey.Path, query: map[string]string{"id": id}, done: done,
		what: "service account keys", hint: "`skein service-account-key list` lists the keys",
	}, &list); err != nil {
		return err
	}
	return out.writeResult(c.Streams.Out, list.Keys, func(w io.Writer) { printAccountKeys(w, list) })
}

func printAccountKeys(w io.Writer, list tokenkey.List) {
	escapeFields(&list)
	_, _ = fmt.Fprintln(w, "ID\tCREATED\tUSE")
	for _, k := range list.Keys {
		created, use := "with the cluster", "checks"
		if k.Created != nil {
			created = k.Created.Format(time.RFC3339)
		}
		if k.Signs {
			use = "signs and checks"
		}
		_, _ = fmt.Fprintf(w, "%s\t%s\t%s\n", k.ID, created, use)
	}
}
