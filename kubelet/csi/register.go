package csi

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"skein.dev/skein/kubelet/plugin"
)

// pruneDelay is the time that drivers have to register again, after their start or the
// kubelet's, before the scheduler is told that they have gone.
const pruneDelay = 30 * time.Second

// Run does what has been put off or is due from time to time, until ctx ends.
func (p *Plugins) Run(ctx context.Context) {
	var chores sync.WaitGroup
	defer chores.Wait()
	chores.Go(func() { p.unstaging.run(ctx, p.unstageDeferred) })
	chores.Go(func() { p.limits.run(ctx, p.refreshLimits) })
	p.pruning.wakeAfter(pruneDelay)
	p.pruning.run(ctx, func(ctx context.Context) (again time.Duration) {
		p.nodeInfoMu.Lock()
		defer p.nodeInfoMu.Unlock()
		if err := p.pruneNodeInfo(ctx); err != nil {
			p.cfg.Log.DebugContext(ctx, "CSINode may list drivers that are gone", "err", err)
			return pruneDelay
		}
		return 0
	})
}

// Register is the [plugin.Handler] of storage drivers. It connects to one and publishes its
// properties on the node.
func (p *Plugins) Register(ctx context.Context, info plugin.Plugin) (plugin.Session, error) {
	if !supportsV1(info.Versions) {
		return nil, fmt.Errorf("driver %s supports CSI %s, not 1.x", info.Name, strings.Join(info.Versions, ", "))
	}
	d, err := dialDriver(ctx, info.Name, info.Endpoint)
	if err != nil {
		return nil, err
	}
	if err := p.addDriver(ctx, d); err != nil {
		return nil, errors.Join(err, d.conn.Close())
	}
	p.unstaging.wakeAfter(unstageRetry)
	p.limits.wakeAfter(limitPeriod)
	p.cfg.Registered()
	return func(ctx context.Context) {
		<-ctx.Done()
		p.removeDriver(d)
		if errors.Is(context.Cause(ctx), plugin.ErrGone) {
			p.pruning.wakeAfter(0)
		} else {
			p.pruning.wakeAfter(pruneDelay)
		}
	}, nil
}

// addDriver puts a driver on the node's record, and among those that get calls.
func (p *Plugins) addDriver(ctx context.Context, d *driver) error {
	p.nodeInfoMu.Lock()
	defer p.nodeInfoMu.Unlock()
	if err := p.writeNodeInfo(ctx, d); err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.drivers = append(p.drivers, d)
	return nil
}

// removeDriver closes the connection to a driver.
func (p *Plugins) removeDriver(d *driver) {
	p.mu.Lock()
	p.drivers = slices.DeleteFunc(p.drivers, func(o *driver) bool { return o == d })
	p.mu.Unlock()
	_ = d.conn.Close() // calls that run fail, and are made again
}

// supportsV1 reports whether one of the versions is 1.x.
func supportsV1(versions []string) bool {
	for _, v := range versions {
		if major, _, _ := strings.Cut(strings.TrimPrefix(v, "v"), "."); major == "1" {
			return true
		}
	}
	return false
}

// listDrivers returns the registered drivers.
func (p *Plugins) listDrivers() []*driver {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.drivers)
}
