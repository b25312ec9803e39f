package kubelet

import (
	"context"
	"sync"
	"time"

	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"

	"skein.dev/skein/internal/lib/backoff"
	"skein.dev/skein/kubelet/localapi"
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
		registration.CSIPlugin:    k.csi.Register,
		registration.DRAPlugin:    k.devices.claims.Register,
		registration.DevicePlugin: k.devices.plugins.Register,
	}}.Run(ctx)
}

// serveSockets starts to serve device plugins and the agents on the machine, until ctx ends. Pods
// run without these sockets, so one that fails does not end the kubelet.
func (k *Kubelet) serveSockets(ctx context.Context, wg *sync.WaitGroup) {
	k.podsAPI.List = k.listLocalPods
	resources := &localapi.PodResources{ListPods: k.listLocalPods, Assignments: assignments{k}}
	for name, serve := range map[string]func() error{
		"device-plugins": func() error { return k.devices.plugins.Run(ctx) },
		"pod-resources":  func() error { return resources.Run(ctx, k.cfg.RootDir) },
		"pods-api":       func() error { return k.podsAPI.Run(ctx, k.cfg.RootDir) },
	} {
		wg.Go(func() { k.keepServing(ctx, name, serve) })
	}
}

// The pause before a socket that has failed is made again doubles each time.
const (
	socketRetry    = 250 * time.Millisecond
	socketRetryMax = time.Minute
)

// keepServing calls serve until ctx ends: a disk that was full at the start may have room later.
func (k *Kubelet) keepServing(ctx context.Context, name string, serve func() error) {
	pause := backoff.New(socketRetry, socketRetryMax)
	for {
		if err := serve(); err != nil && pause.Current() == socketRetry {
			k.log.ErrorContext(ctx, "cannot serve socket", "name", name, "err", err)
		}
		if pause.Wait(ctx) != nil {
			return
		}
	}
}
