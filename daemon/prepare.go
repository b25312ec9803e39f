package daemon

import (
	"context"
	"slices"

	"skein.dev/skein/engine"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/launch"
	"skein.dev/skein/internal/noproxy"
)

// describeOwnNetwork returns what neither the daemon nor containerd may ask an HTTP proxy for.
func describeOwnNetwork(s datadir.Settings) noproxy.Cluster {
	return noproxy.Cluster{Domain: s.ClusterDomain, Ranges: slices.Concat(s.ClusterCIDRs, s.ServiceCIDRs)}
}

// Prepare makes ready what the guard of the peer starts, with exe as the skein program: programs,
// directories, containerd's configuration. It may run while an older peer does.
func Prepare(ctx context.Context, c Config, exe string) (*Launch, error) {
	return launch.Prepare(ctx, launch.Config{
		Machine: config.DescribeMachine(c), Program: exe, Worker: config.IsWorker(c), GuardPort: c.GuardPort, CgroupParent: c.CgroupParent,
		NoProxy:     describeOwnNetwork(config.ExtractSettings(c)),
		NewEngine:   func() (*engine.Engine, error) { return config.NewEngine(c, exe, nil) },
		ListSockets: dnsSockets,
	})
}
