package ipvs

import (
	"context"
	"errors"
	"maps"
	"slices"

	"golang.org/x/sync/errgroup"

	"skein.dev/skein/api/sleep"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/ns"
)

// Watch calls lost whenever another program has removed the tables of nftables, the routing rules
// or the services of IPVS. Meanwhile it deletes the servers that have drained. It blocks until ctx
// ends.
func (b *Balancer) Watch(ctx context.Context, lost func()) error {
	all, ctx := errgroup.WithContext(ctx)
	all.Go(func() error { return b.table.Watch(ctx, lost) })
	all.Go(func() error {
		for sleep.For(ctx, b.cfg.CheckEvery) == nil {
			if err := b.checkKernel(); errors.Is(err, errLost) {
				lost()
			} else if err != nil {
				return err
			}
		}
		return nil
	})
	return all.Wait()
}

var errLost = errors.New("the IPVS state is missing from the kernel")

// checkKernel returns errLost, or deletes what has drained.
func (b *Balancer) checkKernel() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.written) == 0 {
		return nil
	}
	var deliveries int
	if err := ns.Do(b.cfg.NetNS, func() (err error) { deliveries, err = countDeliveries(); return err }); err != nil {
		return err
	}
	k, err := openKernel(b.cfg.NetNS)
	if err != nil {
		return err
	}
	defer k.Close()
	for sample := range b.written { // one stands for all, and another one the next time
		if deliveries < len(b.delivered) || !k.IsServicePresent(encodeService(sample, 0)) {
			return errLost
		}
		break
	}
	for f, v := range b.written {
		if len(v.Weights) == 0 || slices.Contains(slices.Collect(maps.Values(v.Weights)), 0) {
			if err := b.deleteDrainedLocked(k, f); err != nil {
				return err
			}
		}
	}
	return nil
}

// deleteDrainedLocked deletes the servers of a service that have the weight 0 and no connections,
// and the service after the last of them.
func (b *Balancer) deleteDrainedLocked(k kernel, f lb.Front) error {
	servers, err := k.listServers(f)
	if err != nil {
		return err
	}
	var ops []Op
	for at, weight := range b.written[f].Weights {
		// Connections that only one side has closed count as inactive.
		if d := servers[at]; weight == 0 && (d == nil || d.ActiveConnections+d.InactiveConnections == 0) {
			ops = append(ops, Op{Verb: DeleteServer, Front: f, Server: at})
		}
	}
	if len(ops) == len(b.written[f].Weights) {
		ops = []Op{{Verb: DeleteService, Front: f}}
	}
	for _, op := range ops {
		if err := k.perform(op); err != nil {
			return err
		}
		b.written.Record(op)
	}
	return nil
}
