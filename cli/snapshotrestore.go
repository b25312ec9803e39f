//go:build linux && !clientonly

package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/daemon"
)

func newSnapshotRestore(c Config) *cobra.Command {
	p := peerFlags{ignoresFileVIP: true} // the file may be that of the cluster that still answers there
	var key snapshotKey
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Restore a cluster from a backup, with this machine as its first peer",
		Long: "restore makes this machine the first peer of a cluster with all objects and keys of a backup: kubeconfigs and tokens " +
			"remain valid. Other machines join it with `skein join`, those of the old cluster after `skein reset`. " +
			"Pods that ran on the old machines start again; a backup does not include the data in their volumes.",
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			named := cmd.Flags().Changed("cloud-provider")
			if err := p.completeConfig(cmd.Context(), cmd.Flags()); err != nil {
				return err
			}
			if p.config.Cloud.Name != "" && !named {
				return hint.Add(fmt.Errorf("%s: with its cloud-provider the restored cluster takes over the routes and load balancers of the one in the backup", p.file),
					"if the original cluster is gone, also pass --cloud-provider on the command line; for a test restore, remove it from the file")
			}
			return c.restoreCluster(cmd.Context(), &p, args[0], &key)
		},
	}
	p.addFlags(cmd.Flags())
	key.addReadFlags(cmd.Flags())
	_ = cmd.Flags().MarkHidden(peerFlag)
	for _, name := range daemon.FirstPeerOnly() {
		cmd.Flags().Lookup(name).Hidden = name != setting.VIP // the backup has the others
	}
	return cmd
}

func (c Config) restoreCluster(ctx context.Context, p *peerFlags, path string, key *snapshotKey) error {
	b, state, err := c.openBackup(ctx, path, key)
	if err != nil {
		return err
	}
	c.stepPrinter()(fmt.Sprintf("restoring the cluster of %s as it was at %s", escapeControls(strings.Join(b.Peers, ", ")), b.Created.Format(time.RFC3339)))
	found, err := daemon.NoteFound(p.config)
	if err != nil {
		return err
	}
	if err := daemon.CreateFrom(ctx, p.config, (*daemon.Backup)(b), state, time.Now()); err != nil {
		return err
	}
	if b.VIP.IsValid() && p.config.VIP == "" {
		c.stepPrinter()(fmt.Sprintf("the API's virtual address is not restored: once no peer of the old cluster runs, `skein setting change vip %s`", b.VIP))
	}
	made, err := daemon.FindPeer(p.config.DataDir) // with the backup's settings
	if err != nil {
		return err
	}
	l := &launch{Config: c, peer: made, detach: p.detach, found: found}
	return l.run(ctx)
}
