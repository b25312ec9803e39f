package daemon

import (
	"context"

	"skein.dev/skein/manifests"
)

// applyManifests keeps the objects of this machine's manifests. Who may write them is root here, and so
// has all keys of the mesh: they are applied with all rights.
func (p *peer) applyManifests(ctx context.Context) error {
	a, err := manifests.New(manifests.Config{
		Dir: p.ManifestsDir, Peer: string(p.record.Name), API: p.api.ClientConfig(selfUser),
		Key:    func() []byte { return p.keyring.Load().GossipKeys()[0] },
		Report: p.troubles.reporterFor("manifest-files"), Log: p.log.With("component", "manifests"),
	})
	if err != nil {
		return err
	}
	return a.Run(ctx)
}
