package cli

import (
	"fmt"
	"io"

	"skein.dev/skein/api/status"
)

// printOrphans names the volumes on the peers' disks that the cluster does not know.
func printOrphans(w io.Writer, all []status.Peer) {
	for _, p := range all {
		for _, c := range p.Conditions {
			if c.Type == status.OrphanedVolumes && c.Status == "True" {
				_, _ = fmt.Fprintf(w, "%s: %s\n", p.Name, c.Message)
			}
		}
	}
}
