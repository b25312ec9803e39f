package csi

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/fsnotify/fsnotify"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"
)

// The delay before a failed registration is repeated, at first and at most.
const (
	registerRetry    = 500 * time.Millisecond
	registerRetryMax = 30 * time.Second
)

// pruneDelay is the time that drivers have to register again, after their start or the
// kubelet's, before the scheduler is told that they have gone.
const pruneDelay = 30 * time.Second

// Run registers drivers when their sockets appear in the registry, and forgets
// them when the sockets disappear, until ctx ends.
func (p *Plugins) Run(ctx context.Context) error {
	defer p.closeAll()
	var chores sync.WaitGroup
	defer chores.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	chores.Go(func() { p.unstaging.run(ctx, p.unstageDeferred) })
	chores.Go(func() { p.limits.run(ctx, p.refreshLimits) })
	if err := os.MkdirAll(p.registryDir(), 0o750); err != nil {
		return fmt.Errorf("make plugin registry: %w", err)
	}
	w, err := fsnotify.NewWatcher()
	if err != nil {
		return fmt.Errorf("watch plugin registry: %w", err)
	}
	defer func() { _ = w.Close() }() // nothing to lose
	if err := w.Add(p.registryDir()); err != nil {
		return fmt.Errorf("watch plugin registry: %w", err)
	}
	timer := time.NewTimer(0)
	defer timer.Stop()
	prune := time.NewTimer(pruneDelay)
	defer prune.Stop()
	wait := registerRetry
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-w.Events:
			wait = registerRetry
		case err := <-w.Errors:
			p.cfg.Log.WarnContext(ctx, "plugin registry not watched", "err", err)
		case <-prune.C:
			if err := p.pruneNodeInfo(ctx); err != nil {
				p.cfg.Log.DebugContext(ctx, "CSINode may name drivers that have gone", "err", err)
				prune.Reset(pruneDelay)
			}
		case <-timer.C:
		}
		timer.Stop()
		if !p.syncRegistry(ctx, prune) {
			timer.Reset(wait)
			wait = min(2*wait, registerRetryMax)
		}
	}
}

// syncRegistry compares the registered drivers with the sockets in the
// registry. It reports whether everything succeeded; otherwise it has to be
// called again. It sets prune when a driver has gone.
func (p *Plugins) syncRegistry(ctx context.Context, prune *time.Timer) (done bool) {
	sockets, err := listSockets(p.registryDir())
	if err != nil {
		p.cfg.Log.WarnContext(ctx, "plugin registry not read", "err", err)
		return false
	}
	done = true
	for _, d := range p.listDrivers() {
		if at, ok := sockets[d.socket]; ok && at.Equal(d.socketTime) {
			delete(sockets, d.socket)
			continue
		}
		p.forgetDriver(d.name)
		if _, successor := sockets[d.socket]; successor {
			prune.Reset(pruneDelay)
		} else {
			prune.Reset(0)
		}
	}
	for socket, since := range sockets {
		if err := p.registerPlugin(ctx, socket, since); err != nil {
			if ctx.Err() == nil {
				p.cfg.Log.WarnContext(ctx, "storage driver not registered", "socket", socket, "err", err)
			}
			done = false
		}
	}
	return done
}

// listSockets returns the sockets below dir with their modification times. A
// driver that restarts makes a new socket with the same name.
func listSockets(dir string) (map[string]time.Time, error) {
	out := map[string]time.Time{}
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if errors.Is(err, os.ErrNotExist) {
			return nil // gone meanwhile
		}
		if err != nil || e.Type()&fs.ModeSocket == 0 || strings.HasPrefix(e.Name(), ".") {
			return err
		}
		if info, err := e.Info(); err == nil {
			out[path] = info.ModTime()
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("list plugin registry: %w", err)
	}
	return out, nil
}

// registerPlugin registers the plugin behind a socket and reports the result to
// it. Plugins of other types are ignored.
func (p *Plugins) registerPlugin(ctx context.Context, socket string, since time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	conn, err := grpc.NewClient("unix:"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return fmt.Errorf("open socket: %w", err)
	}
	defer func() { _ = conn.Close() }() // one question and its answer
	client := registration.NewRegistrationClient(conn)
	info, err := client.GetInfo(ctx, &registration.InfoRequest{})
	if err != nil {
		return fmt.Errorf("ask plugin who it is: %w", err)
	}
	if info.Type != registration.CSIPlugin {
		return nil
	}
	err = p.addDriver(ctx, info, socket, since)
	result := &registration.RegistrationStatus{PluginRegistered: err == nil}
	if err != nil {
		result.Error = err.Error()
	}
	if _, tellErr := client.NotifyRegistrationStatus(ctx, result); tellErr != nil && err == nil {
		p.cfg.Log.DebugContext(ctx, "driver not told of its registration", "driver", info.Name, "err", tellErr)
	}
	if err == nil {
		p.cfg.Log.InfoContext(ctx, "storage driver registered", "driver", info.Name)
		p.unstaging.wakeAfter(unstageRetry)
		p.limits.wakeAfter(limitPeriod)
		p.cfg.Registered()
	}
	return err
}

// addDriver connects to a driver and publishes its properties on the node.
func (p *Plugins) addDriver(ctx context.Context, info *registration.PluginInfo, socket string, since time.Time) error {
	if info.Name == "" {
		return errors.New("the driver has no name")
	}
	if !supportsV1(info.SupportedVersions) {
		return fmt.Errorf("driver %s speaks CSI %s, not 1.x", info.Name, strings.Join(info.SupportedVersions, ", "))
	}
	endpoint := info.Endpoint
	if endpoint == "" {
		endpoint = socket
	}
	d, err := dialDriver(ctx, info.Name, socket, endpoint)
	if err != nil {
		return err
	}
	d.socketTime = since
	if err := p.writeNodeInfo(ctx, d); err != nil {
		return errors.Join(err, d.conn.Close())
	}
	p.mu.Lock()
	old := p.drivers[info.Name]
	p.drivers[info.Name] = d
	p.mu.Unlock()
	if old != nil {
		_ = old.conn.Close() // replaced by its successor
	}
	return nil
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
	out := make([]*driver, 0, len(p.drivers))
	for _, d := range p.drivers {
		out = append(out, d)
	}
	return out
}

// forgetDriver closes the connection to a driver.
func (p *Plugins) forgetDriver(name string) {
	p.mu.Lock()
	d := p.drivers[name]
	delete(p.drivers, name)
	p.mu.Unlock()
	if d != nil {
		_ = d.conn.Close() // calls that run fail, and are made again
	}
}

// closeAll closes the connections to all drivers.
func (p *Plugins) closeAll() {
	for _, d := range p.listDrivers() {
		p.forgetDriver(d.name)
	}
}
