package kubelet

import (
	"context"
	"sync"

	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"

	"skein.dev/skein/kubelet/plugin"
)

// runPlugins registers the node's plugins and looks after them until ctx ends.
func (k *Kubelet) runPlugins(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	wg.Go(func() { k.csi.Run(ctx) })
	wg.Go(func() { k.devices.claims.Run(ctx) })
	return plugin.Registry{RootDir: k.cfg.RootDir, Log: k.log, Handlers: map[string]plugin.Handler{
		registration.CSIPlugin: k.csi.Register,
		registration.DRAPlugin: k.devices.claims.Register,
	}}.Run(ctx)
}
