package cli

import (
	"fmt"
	"io"

	"skein.dev/skein/api/status"
)

// printOrphans names the volumes on the peers' disks that the cluster does not know, and the stores and keys
// that were set aside there. It also warns of disks that thin volumes are about to fill.
func printOrphans(w io.Writer, all []status.Peer) {
	for _, p := range all {
		for _, c := range p.Conditions {
			warns := c.Type == status.VolumeSpaceLow && c.Reason != status.VolumesFull // that is among the troubles
			if (warns || c.Type == status.OrphanedVolumes || c.Type == status.DataSetAside) && c.Status == "True" {
				_, _ = fmt.Fprintf(w, "%s: %s\n", p.Name, c.Message)
			}
		}
	}
}
