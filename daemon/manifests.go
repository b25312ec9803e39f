package daemon

import (
	"context"

	"skein.dev/skein/manifests"
)

// applyManifests keeps the objects of this machine's manifests. Who may write them is root here, and so
// has all keys of the mesh: they are applied with all rights.
func (cp *controlPlane) applyManifests(ctx context.Context) error {
	a, err := manifests.New(manifests.Config{
		Dir: cp.ManifestsDir, Peer: string(cp.record.Name), API: cp.api.ClientConfig(selfUser),
		Key:    func() []byte { return cp.keyring.Load().GossipKeys()[0] },
		Report: cp.troubles.reporterFor("manifest-files"), Log: cp.log.With("component", "manifests"),
	})
	if err != nil {
		return err
	}
	return a.Run(ctx)
}
