package cli

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"time"

	"github.com/docker/go-units"
	"github.com/spf13/cobra"

	"skein.dev/skein/backup"
)

// keptBackup is a backup in the list; its JSON form is a promise.
type keptBackup struct {
	Name string `json:"name"`

	backup.Located
}

func newSnapshotList(c Config) *cobra.Command {
	var out output
	var at backup.Target
	cmd := &cobra.Command{
		Use:   "list [DIRECTORY | s3://BUCKET/PREFIX]",
		Short: "List the backups that the cluster has made",
		Long: "list shows the scheduled backups; for directories, as of each peer's last backup. With an argument it lists " +
			"the backups in a local directory or a bucket directly. No key is needed: all it shows comes from the file names.",
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := out.checkFormat(); err != nil {
				return err
			}
			list := c.listMeshBackups
			if len(args) == 1 {
				at.Location = args[0]
				list = func(ctx context.Context) ([]keptBackup, error) { return c.listBackupsAt(ctx, at) }
			}
			all, err := list(cmd.Context())
			if err != nil {
				return err
			}
			return out.writeResult(c.Streams.Out, all, func(w io.Writer) { printBackups(w, all) })
		},
	}
	addEndpointFlag(cmd.Flags(), &at.Endpoint)
	out.addFlag(cmd.Flags())
	return cmd
}

func (c Config) listBackupsAt(ctx context.Context, at backup.Target) ([]keptBackup, error) {
	if !at.Shared() {
		dir, err := filepath.Abs(at.Location)
		if err != nil {
			return nil, fmt.Errorf("resolve %s: %w", at.Location, err)
		}
		at.Location = dir
	}
	if err := at.FindStore(); err != nil {
		return nil, err
	}
	place, err := at.Open()
	if err != nil {
		return nil, err
	}
	var all []backup.Kept
	if err := c.showWait(ctx, "list "+at.Location, func(ctx context.Context) (err error) {
		all, err = place.List(ctx)
		return err
	}); err != nil {
		return nil, err
	}
	backup.SortNewestFirst(all)
	return nameBackups(backup.Locate(all, "")), nil
}

func nameBackups(all []backup.Located) []keptBackup {
	out := make([]keptBackup, 0, len(all))
	for _, l := range all {
		out = append(out, keptBackup{Name: l.String(), Located: l})
	}
	return out
}

// listMeshBackups returns the backups of the mesh's schedule.
func (c Config) listMeshBackups(ctx context.Context) ([]keptBackup, error) {
	var all []backup.Located
	err := c.askMesh(ctx, meshRequest{verb: "GET", path: backup.KeptPath, what: "backups"}, &all)
	return nameBackups(all), err
}

func printBackups(w io.Writer, all []keptBackup) {
	escapeFields(all)
	_, _ = fmt.Fprintln(w, "NAME\tCREATED\tSIZE\tCLUSTER\tREVISION\tON")
	for _, k := range all {
		_, _ = fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%d\t%s\n", k.Name, k.Created.Format(time.RFC3339), units.HumanSize(float64(k.Size)), k.Cluster, k.Revision, orDash(k.On))
	}
}
