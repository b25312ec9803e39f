package daemon

import (
	"path/filepath"

	"skein.dev/skein/api/component"
	"skein.dev/skein/guard"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/mesh/fence"
)

// newPodFencing makes the watchdog's client; kit's may write the status of this node's pods.
func newPodFencing(n nodeConfig, kit component.Kit) *fence.Pods {
	c := fence.Config{
		Kit: kit, LeaseTime: n.FencingTime, StateDir: n.StateDir, CgroupRoot: n.CgroupParent,
		CountVoters: n.countVoters, Log: n.log.With("component", "fencing"),
	}
	if !hasWatchdog(n.Config) {
		c.LeaseTime = 0 // nobody would end them
	}
	return fence.NewPods(c)
}

// hasWatchdog reports whether a guard started this daemon that has a watchdog: older ones do not.
func hasWatchdog(c Config) bool {
	g, err := guard.Load(filepath.Join(c.StateDir, datadir.GuardFile))
	return err == nil && g.Watchdog != nil
}
