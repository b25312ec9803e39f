package dra

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	drav1 "k8s.io/kubelet/pkg/apis/dra/v1"
	drav1beta1 "k8s.io/kubelet/pkg/apis/dra/v1beta1"

	"skein.dev/skein/kubelet/plugin"
)

// wipeDelay is the time that a driver has to come back, after its end or the kubelet's start,
// before its ResourceSlices are removed; it is upstream's.
const wipeDelay = 30 * time.Second

// wipeRetry is the pause after the API has failed to remove them.
const wipeRetry = 10 * time.Second

// instance is one registered process of a driver. During a rolling update a driver has two.
type instance struct {
	driver string
	conn   *grpc.ClientConn
	client drav1.DRAPluginClient

	connected bool
	health    map[DeviceID]*healthReport
}

// Register is the [plugin.Handler] of DRA drivers.
func (d *Drivers) Register(_ context.Context, p plugin.Plugin) (plugin.Session, error) {
	v1 := slices.Contains(p.Versions, drav1.DRAPluginService)
	if !v1 && !slices.Contains(p.Versions, drav1beta1.DRAPluginService) {
		return nil, fmt.Errorf("DRA driver %s serves %q, neither %s nor %s", p.Name, p.Versions, drav1.DRAPluginService, drav1beta1.DRAPluginService)
	}
	err := d.state.Update(func(s *checkpoint) error {
		if !slices.Contains(s.Drivers, p.Name) {
			s.Drivers = append(s.Drivers, p.Name)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	conn, err := plugin.Dial(p.Endpoint)
	if err != nil {
		return nil, err
	}
	in := &instance{driver: p.Name, conn: conn, client: drav1.NewDRAPluginClient(conn), health: map[DeviceID]*healthReport{}}
	if !v1 {
		in.client = drav1beta1.V1Beta1ClientWrapper{DRAPluginClient: drav1beta1.NewDRAPluginClient(conn)}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.instances = append(d.instances, in)
	return func(ctx context.Context) {
		var wg sync.WaitGroup
		wg.Go(func() { d.watchHealth(ctx, in, p.Versions) })
		d.watchConnection(ctx, in)
		wg.Wait()
		d.removeInstance(in)
	}, nil
}

// watchConnection keeps the connection to an instance up, and notes whether it is, until ctx
// ends. A driver that is killed leaves its registration socket behind.
func (d *Drivers) watchConnection(ctx context.Context, in *instance) {
	defer d.setConnected(in, false)
	for {
		state := in.conn.GetState()
		d.setConnected(in, state == connectivity.Ready)
		if state == connectivity.Idle {
			in.conn.Connect()
		}
		if !in.conn.WaitForStateChange(ctx, state) {
			return
		}
	}
}

// setConnected records whether an instance can be reached, and with it whether its driver can.
func (d *Drivers) setConnected(in *instance, connected bool) {
	d.mu.Lock()
	in.connected = connected
	if slices.ContainsFunc(d.instances, func(o *instance) bool { return o.driver == in.driver && o.connected }) {
		delete(d.lostAt, in.driver)
	} else if _, lost := d.lostAt[in.driver]; !lost {
		d.lostAt[in.driver] = time.Now()
	}
	d.mu.Unlock()
	select {
	case d.connections <- struct{}{}:
	default:
	}
	if connected {
		d.cfg.Changed()
	}
}

func (d *Drivers) removeInstance(in *instance) {
	d.mu.Lock()
	d.instances = slices.DeleteFunc(d.instances, func(o *instance) bool { return o == in })
	d.mu.Unlock()
	_ = in.conn.Close() // calls that run fail, and are made again
}

// findDriver returns a client of a driver's newest instance that is connected, or else of its
// newest.
func (d *Drivers) findDriver(name string) (drav1.DRAPluginClient, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	var found *instance
	for _, in := range d.instances {
		if in.driver == name && (found == nil || in.connected || !found.connected) {
			found = in
		}
	}
	if found == nil {
		return nil, fmt.Errorf("DRA driver %s is not registered", name)
	}
	return found.client, nil
}

// Run removes the node's ResourceSlices of drivers that stay away, until ctx ends: pods that
// were scheduled for their devices could not start.
func (d *Drivers) Run(ctx context.Context) {
	for {
		var due <-chan time.Time
		if driver, at := d.findLongestLost(); driver != "" {
			wait := time.Until(at.Add(wipeDelay))
			if wait <= 0 {
				if wait = wipeRetry; d.wipeSlices(ctx, driver) {
					continue
				}
			}
			due = time.After(wait)
		}
		select {
		case <-ctx.Done():
			return
		case <-d.connections:
		case <-due:
		}
	}
}

// findLongestLost returns the driver that has been away for longest, and since when; "" if
// there is none whose slices are left.
func (d *Drivers) findLongestLost() (driver string, since time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for name, at := range d.lostAt {
		if driver == "" || at.Before(since) {
			driver, since = name, at
		}
	}
	return driver, since
}

// wipeSlices removes a driver's ResourceSlices of this node, and reports whether it has.
func (d *Drivers) wipeSlices(ctx context.Context, driver string) bool {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	selector := fields.Set{resourcev1.ResourceSliceSelectorNodeName: d.cfg.NodeName, resourcev1.ResourceSliceSelectorDriver: driver}
	err := d.cfg.Client.ResourceV1().ResourceSlices().DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{FieldSelector: selector.String()})
	if err != nil {
		d.cfg.Log.DebugContext(ctx, "cannot remove the resource slices of a driver that is gone", "driver", driver, "err", err)
		return false
	}
	d.cfg.Log.InfoContext(ctx, "removed the resource slices of a driver that is gone", "driver", driver)
	d.mu.Lock()
	delete(d.lostAt, driver)
	d.mu.Unlock()
	if _, err := d.findDriver(driver); err != nil { // one that is registered may come back unannounced
		d.state.Drop(func(s *checkpoint) {
			s.Drivers = slices.DeleteFunc(s.Drivers, func(name string) bool { return name == driver })
		})
	}
	return true
}
