package csi

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"
)

// ErrAttachLimit is returned for a volume that cannot be attached because the node has as many
// as it can, which the scheduler did not know (KEP-4876). The pod has to go elsewhere.
var ErrAttachLimit = errors.New("the node has reached its volume attachment limit")

// limitPeriod is the smallest nodeAllocatableUpdatePeriodSeconds that the API accepts.
const limitPeriod = 10 * time.Second

// attachLimit returns how many volumes the driver can attach to the node; nil: any number.
func attachLimit(info *csi.NodeGetInfoResponse) *storagev1.VolumeNodeResources {
	if info.MaxVolumesPerNode <= 0 {
		return nil
	}
	return &storagev1.VolumeNodeResources{Count: new(int32(min(info.MaxVolumesPerNode, math.MaxInt32)))} //nolint:gosec // bounded
}

// refreshLimits asks the drivers for their limits whose CSIDriver says that it is time. It
// returns when to call it again, 0 if no driver has a limit or a period.
func (p *Plugins) refreshLimits(ctx context.Context) (again time.Duration) {
	for _, d := range p.listDrivers() {
		spec, err := p.driverSpec(ctx, d.name)
		if err != nil || attachLimit(d.info) != nil || spec.NodeAllocatableUpdatePeriodSeconds != nil {
			again = limitPeriod // a period may be set at any time
		}
		if err != nil || spec.NodeAllocatableUpdatePeriodSeconds == nil ||
			time.Since(d.limitReadAt).Seconds() < float64(*spec.NodeAllocatableUpdatePeriodSeconds) {
			continue
		}
		d.limitReadAt = time.Now()
		if err := p.refreshLimit(ctx, d); err != nil && ctx.Err() == nil {
			p.cfg.Log.WarnContext(ctx, "cannot update the volume limit", "driver", d.name, "err", err)
		}
	}
	return again
}

// refreshLimit asks a driver for its limit, and writes it into the node's CSINode.
func (p *Plugins) refreshLimit(ctx context.Context, d *driver) error {
	ctx, cancel := context.WithTimeout(ctx, limitPeriod)
	defer cancel()
	info, err := d.node.NodeGetInfo(ctx, &csi.NodeGetInfoRequest{})
	if err != nil {
		return driverError("NodeGetInfo", err)
	}
	return p.editCSINode(ctx, func(n *storagev1.CSINode) {
		for i := range n.Spec.Drivers {
			if n.Spec.Drivers[i].Name == d.name {
				n.Spec.Drivers[i].Allocatable = attachLimit(info)
			}
		}
	})
}

// explainAttachError returns the error for a volume that the attacher has failed to attach.
// Before [ErrAttachLimit] the limit is corrected, or the next pod would come here, too.
func (p *Plugins) explainAttachError(ctx context.Context, m *mounting, e *storagev1.VolumeError) error {
	if ptr.Deref(e.ErrorCode, 0) != int32(codes.ResourceExhausted) || m.spec.NodeAllocatableUpdatePeriodSeconds == nil {
		return fmt.Errorf("volume is not attached: %s", e.Message)
	}
	if err := p.refreshLimit(ctx, m.driver); err != nil {
		return err
	}
	return fmt.Errorf("%w: %s", ErrAttachLimit, e.Message)
}
