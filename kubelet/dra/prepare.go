package dra

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/dynamic-resource-allocation/resourceclaim"
	drav1 "k8s.io/kubelet/pkg/apis/dra/v1"

	"skein.dev/skein/kubelet/plugin"
)

// callTimeout bounds one call of a driver; it is upstream's.
const callTimeout = 45 * time.Second

// Prepare has all claims of the pod prepared, also those that no container names. It may be
// repeated. Whatever it returns, the pod has to be passed to [Drivers.Unprepare] in the end.
func (d *Drivers) Prepare(ctx context.Context, pod *corev1.Pod) error {
	claims, err := d.readClaims(ctx, pod)
	if err != nil || len(claims) == 0 {
		return err
	}
	unlock, err := d.lockClaims(ctx, claims)
	if err != nil {
		return err
	}
	defer unlock()
	// Before anything is on record: a driver that was never installed must not keep the pod
	// from being deleted.
	for driver := range groupByDriver(claims) {
		if _, err := d.findDriver(driver); err != nil {
			return err
		}
	}
	if err := d.state.Update(func(s *checkpoint) error { return s.addPod(pod.UID, claims) }); err != nil {
		return err
	}
	claims = slices.DeleteFunc(slices.Clone(claims), d.isPrepared)
	devices, batches := map[types.UID][]Device{}, groupByDriver(claims)
	for _, driver := range slices.Sorted(maps.Keys(batches)) {
		if err := d.callPrepare(ctx, driver, batches[driver], devices); err != nil {
			return err
		}
	}
	err = d.state.Update(func(s *checkpoint) error {
		for _, c := range claims {
			record := s.findClaim(c.UID)
			record.Answered, record.Devices = true, devices[c.UID]
		}
		return nil
	})
	d.markPrepared(claims, err == nil)
	return err
}

// Unprepare has those claims of the pod unprepared that no other pod uses, and forgets the pod.
// None of its containers may run. It needs neither the pod's object nor those of the claims.
func (d *Drivers) Unprepare(ctx context.Context, pod types.UID) error {
	claims := d.state.Get().listClaims(pod)
	if len(claims) == 0 {
		return nil
	}
	unlock, err := d.lockClaims(ctx, claims)
	if err != nil {
		return err
	}
	defer unlock()
	last := slices.DeleteFunc(d.state.Get().listClaims(pod), func(c *claim) bool { return len(c.Pods) > 1 })
	d.markPrepared(last, false) // even a call that fails may undo a part
	for driver, batch := range groupByDriver(last) {
		if err := d.callUnprepare(ctx, driver, batch); err != nil {
			return err
		}
	}
	d.state.Drop(func(s *checkpoint) { s.removePod(pod) })
	d.cfg.Changed()
	return nil
}

// readClaims returns records for the pod's claims, each once. It reads the replica that has
// delivered the pod's binding, and the scheduler has reserved the claims before that.
func (d *Drivers) readClaims(ctx context.Context, pod *corev1.Pod) ([]*claim, error) {
	named := pod.Spec.ResourceClaims
	if s := pod.Status.ExtendedResourceClaimStatus; s != nil {
		named = append(slices.Clone(named), corev1.PodResourceClaim{ResourceClaimName: &s.ResourceClaimName})
	}
	var out []*claim
	for i := range named {
		name, generated, err := resourceclaim.Name(pod, &named[i])
		if err != nil {
			return nil, err
		}
		if name == nil || slices.ContainsFunc(out, func(c *claim) bool { return c.Name == *name }) {
			continue
		}
		rc, err := d.cfg.Client.ResourceV1().ResourceClaims(pod.Namespace).Get(ctx, *name, metav1.GetOptions{ResourceVersion: "0"})
		if err != nil {
			return nil, fmt.Errorf("read ResourceClaim %s: %w", *name, err)
		}
		c, err := newClaim(pod, rc, generated)
		if err != nil {
			return nil, err
		}
		out = append(out, c)
	}
	return out, nil
}

// groupByDriver returns the claims that each driver has devices of.
func groupByDriver(claims []*claim) map[string][]*drav1.Claim {
	out := map[string][]*drav1.Claim{}
	for _, c := range claims {
		for _, device := range c.Allocated {
			if batch := out[device.Driver]; len(batch) == 0 || batch[len(batch)-1].Uid != string(c.UID) {
				out[device.Driver] = append(batch, &drav1.Claim{Namespace: c.Namespace, Name: c.Name, Uid: string(c.UID)})
			}
		}
	}
	return out
}

// callPrepare has one driver prepare claims, and adds its answers to devices.
func (d *Drivers) callPrepare(ctx context.Context, driver string, claims []*drav1.Claim, devices map[types.UID][]Device) error {
	client, err := d.findDriver(driver)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	resp, err := client.NodePrepareResources(ctx, &drav1.NodePrepareResourcesRequest{Claims: claims})
	if err == nil {
		err = checkResults(claims, resp.Claims)
	}
	if err != nil {
		return plugin.DescribeFailure("NodePrepareResources of driver "+driver, err)
	}
	for _, c := range claims {
		uid := types.UID(c.Uid)
		for _, a := range resp.Claims[c.Uid].GetDevices() {
			devices[uid] = append(devices[uid], Device{DeviceID{driver, a.PoolName, a.DeviceName}, a.ShareId, a.RequestNames, a.CdiDeviceIds})
		}
	}
	return nil
}

// callUnprepare has one driver unprepare claims.
func (d *Drivers) callUnprepare(ctx context.Context, driver string, claims []*drav1.Claim) error {
	client, err := d.findDriver(driver)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	resp, err := client.NodeUnprepareResources(ctx, &drav1.NodeUnprepareResourcesRequest{Claims: claims})
	if err == nil {
		err = checkResults(claims, resp.Claims)
	}
	if err != nil {
		return plugin.DescribeFailure("NodeUnprepareResources of driver "+driver, err)
	}
	return nil
}

// checkResults returns an error unless a driver has reported success for each of the claims.
func checkResults[R interface{ GetError() string }](claims []*drav1.Claim, results map[string]R) error {
	for _, c := range claims {
		switch r, ok := results[c.Uid]; {
		case !ok:
			return fmt.Errorf("no result for ResourceClaim %s", c.Name)
		case r.GetError() != "":
			return fmt.Errorf("failed for ResourceClaim %s: %s", c.Name, r.GetError())
		}
	}
	return nil
}

// lockClaims waits until nobody works on any of the claims, and keeps others from them until
// unlock: a claim must not be unprepared for one pod while it is prepared for the next.
func (d *Drivers) lockClaims(ctx context.Context, claims []*claim) (unlock func(), err error) {
	done := make(chan struct{})
	for {
		busy := d.tryLockClaims(claims, done)
		if busy == nil {
			break
		}
		select {
		case <-busy:
		case <-ctx.Done():
			return nil, fmt.Errorf("wait for another pod of the same ResourceClaim: %w", ctx.Err())
		}
	}
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		maps.DeleteFunc(d.locked, func(_ types.UID, c chan struct{}) bool { return c == done })
		close(done)
	}, nil
}

// tryLockClaims locks all of the claims and returns nil, or none and returns what to wait for.
func (d *Drivers) tryLockClaims(claims []*claim, done chan struct{}) (busy <-chan struct{}) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, c := range claims {
		if other, ok := d.locked[c.UID]; ok {
			return other
		}
	}
	for _, c := range claims {
		d.locked[c.UID] = done
	}
	return nil
}

func (d *Drivers) isPrepared(c *claim) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.prepared[c.UID]
}

func (d *Drivers) markPrepared(claims []*claim, prepared bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, c := range claims {
		if prepared {
			d.prepared[c.UID] = true
		} else {
			delete(d.prepared, c.UID)
		}
	}
}
