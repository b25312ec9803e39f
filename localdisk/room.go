package localdisk

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"skein.dev/skein/api/sleep"
)

// Some file systems show the space of a deleted file as free only after a moment.
const (
	freedWithin = 3 * time.Second
	freedPause  = 100 * time.Millisecond
)

// spareVolume is a volume in its grace period: its room is given to whatever needs it.
type spareVolume struct {
	pv   *corev1.PersistentVolume
	size int64 // the room that it has, or was promised
}

// listSpare returns this node's volumes in their grace period that are in the group, or files if
// that is "". The one that was released first comes first.
func (p *Provisioner) listSpare(group volumeGroup) ([]spareVolume, error) {
	all, err := p.volumes.List(labels.Everything())
	if err != nil {
		return nil, fmt.Errorf("list volumes: %w", err)
	}
	var out []spareVolume
	for _, pv := range all {
		if nodeOf(pv) != p.node || !isDisposable(pv) || groupOf(p.driver.volumes.pathOf(handleOf(pv))) != group {
			continue
		}
		size, _, err := p.driver.volumes.statImage(handleOf(pv))
		if err != nil {
			continue // it is gone already
		}
		if p.driver.volumes.isThin(handleOf(pv)) {
			placed, _ := p.driver.volumes.measureThinImage(handleOf(pv), nil)
			size = max(placed, p.driver.volumes.measureNeed(handleOf(pv), size))
		}
		out = append(out, spareVolume{pv, size})
	}
	now := time.Now()
	slices.SortFunc(out, func(a, b spareVolume) int { return releasedAt(a.pv, now).Compare(releasedAt(b.pv, now)) })
	return out, nil
}

func sumSizes(all []spareVolume) (sum int64) {
	for _, v := range all {
		sum += v.size
	}
	return sum
}

// retryWithRoom calls take, and once more if it found no room and volumes in their grace period
// could give it theirs.
func (p *Provisioner) retryWithRoom(ctx context.Context, take func() error) error {
	err := take()
	full, ok := errors.AsType[*noRoomError](err)
	if !ok {
		return err
	}
	if err := p.makeRoom(ctx, full.group, full.wanted+full.margin, false); err != nil {
		return fmt.Errorf("free disk space: %w", err)
	}
	return take()
}

// RelieveDisk deletes volumes in their grace period, oldest first, while their disk runs low: a
// third before the reserve is reached at which the node evicts pods, and before thin volumes run out.
func (p *Provisioner) RelieveDisk(ctx context.Context) error {
	disk, err := p.driver.measureDisk()
	if err != nil {
		return err
	}
	wanted := disk.reserve / 3
	if len(p.driver.thin.copyMounts()) > 0 {
		wanted = max(wanted, 2*disk.margin)
	}
	return p.makeRoom(ctx, "", wanted, true)
}

// makeRoom deletes volumes in their grace period, oldest first, until so many bytes are free. If
// all of them would not be enough it deletes none, unless partly is set.
func (p *Provisioner) makeRoom(ctx context.Context, group volumeGroup, wanted int64, partly bool) error {
	for !p.room.TryLock() { // who has it may wait for the API for longer than ctx lasts
		if err := sleep.For(ctx, freedPause); err != nil {
			return fmt.Errorf("wait for another operation that is freeing disk space: %w", err)
		}
	}
	defer p.room.Unlock()
	spare, err := p.listSpare(group)
	if err != nil || len(spare) == 0 {
		return err
	}
	free, err := p.driver.measureFree(group)
	if err != nil || free >= wanted || !partly && free+sumSizes(spare) < wanted {
		return err
	}
	var errs error
	for _, v := range spare {
		deleted, err := p.deleteUnclaimed(ctx, v.pv)
		if errs = errors.Join(errs, err); !deleted {
			continue
		}
		p.kit.Log.WarnContext(ctx, "removed the volume of a deleted claim early to free disk space", "volume", v.pv.Name, "bytes", v.size)
		p.kit.Recorder.Eventf(v.pv, nil, corev1.EventTypeWarning, "GracePeriodCut", "Deleting", "deleted before the end of its grace period: node %s needs the space", p.node)
		if free += v.size; free >= wanted {
			p.waitForFree(ctx, group, wanted)
			return nil
		}
	}
	return errs
}

// waitForFree returns when the disk shows so many bytes as free, or after freedWithin.
func (p *Provisioner) waitForFree(ctx context.Context, group volumeGroup, wanted int64) {
	ctx, cancel := context.WithTimeout(ctx, freedWithin)
	defer cancel()
	for {
		if free, err := p.driver.measureFree(group); err != nil || free >= wanted || sleep.For(ctx, freedPause) != nil {
			return
		}
	}
}
