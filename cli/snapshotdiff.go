//go:build linux && !clientonly

package cli

import (
	"context"
	"io"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"skein.dev/skein/daemon"
)

func newSnapshotDiff(c Config) *cobra.Command {
	var key snapshotKey
	var out output
	var which daemon.Selection
	cmd := &cobra.Command{
		Use:   "diff BACKUP [BACKUP]",
		Short: "Show which objects were created, changed and deleted since a backup",
		Long: "diff compares a backup with the live cluster, or with a later backup. It ignores events, leases, fields that the API server " +
			"sets, and status. The values of Secrets are never shown. To compare with files, use kubectl's `skein diff`.",
		Args: cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := out.checkFormat(); err != nil {
				return err
			}
			which.Namespace = *c.target.flags.Namespace
			before, err := c.openState(cmd.Context(), args[0], &key)
			if err != nil {
				return err
			}
			later := c.fetchState
			if len(args) == 2 {
				later = func(ctx context.Context) (*daemon.BackupState, error) { return c.openState(ctx, args[1], &key) }
			}
			after, err := later(cmd.Context())
			if err != nil {
				return err
			}
			changes, err := before.CompareTo(cmd.Context(), after, which)
			if err != nil {
				return err
			}
			return writeEscaped(c.Streams.Out, &out, changes, func(w io.Writer) { printDifferences(w, changes) })
		},
	}
	cmd.Flags().StringSliceVar(&which.Kinds, "kind", nil, "compare only these kinds, such as deploy,secret")
	cmd.Flags().BoolVar(&which.AllFields, "all-fields", false, "also show changes to status and to fields that the API server sets")
	key.addReadFlags(cmd.Flags())
	out.addFlag(cmd.Flags())
	return cmd
}

// openState reads the objects in a backup.
func (c Config) openState(ctx context.Context, path string, key *snapshotKey) (*daemon.BackupState, error) {
	b, state, err := c.openBackup(ctx, path, key)
	if err != nil {
		return nil, err
	}
	return (*daemon.Backup)(b).ReadState(ctx, state)
}

// readFromBackup returns the object, or the namespace and all in it, as they are in a backup.
func (c Config) readFromBackup(ctx context.Context, f *undoFlags, t *undoTarget) ([]*unstructured.Unstructured, error) {
	state, err := c.openState(ctx, f.from, &f.key)
	if err != nil {
		return nil, err
	}
	one, err := state.Find(ctx, t.resource, t.namespace, t.name)
	if err != nil || !t.whole {
		return []*unstructured.Unstructured{one}, err
	}
	var all []*unstructured.Unstructured
	all, t.unreadable = state.FindAll(ctx, t.name)
	return append(all, one), nil
}

// fetchState reads the objects of the cluster as it is now.
func (c Config) fetchState(ctx context.Context) (*daemon.BackupState, error) {
	cfg, err := c.clientConfig()
	if err != nil {
		return nil, err
	}
	var now *daemon.BackupState
	err = c.showProgress(ctx, "fetch the cluster's state", func(fetching context.Context, moved io.Writer) error {
		r, w := io.Pipe()
		defer r.Close() // ends the goroutine
		go func() { _ = w.CloseWithError(daemon.FetchBackup(fetching, cfg, io.MultiWriter(w, moved))) }()
		b, state, err := daemon.ReadBackup(r)
		if err == nil {
			now, err = b.ReadState(ctx, state)
		}
		return err
	})
	return now, err
}

func printDifferences(w io.Writer, all []daemon.Difference) {
	for _, d := range all {
		in := ""
		if d.Namespace != "" {
			in = " in " + d.Namespace
		}
		printEscaped(w, "%s %s/%s%s", d.Change, d.Resource, d.Name, in)
		printFields(w, d.Fields)
		if d.Unreadable != "" {
			printEscaped(w, "    %s", d.Unreadable)
		}
	}
}
