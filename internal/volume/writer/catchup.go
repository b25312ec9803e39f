package writer

import (
	"context"
	"errors"
	"fmt"
	"time"

	"skein.dev/skein/internal/volume/nbd"
	"skein.dev/skein/internal/volume/qsd"
)

const (
	// granularity is the unit in which changes are tracked and copied.
	granularity = 64 << 10
	jobID       = "catch-up"
	jobInterval = 50 * time.Millisecond
)

func nameBitmap(place, generation int) string { return fmt.Sprintf("changes-%d-%d", place, generation) }

func (s *service) addBitmap(place, generation int) error {
	return s.monitor.Execute("block-dirty-bitmap-add", qsd.Object{"node": volumeNode, "name": nameBitmap(place, generation), "granularity": granularity})
}

// takeCheckpoints keeps the bitmap of m's place small, until m is cut.
func (s *service) takeCheckpoints(m *member) {
	for {
		select {
		case <-m.cut:
			return
		case <-time.After(s.cfg.Checkpoint):
		}
		if err := s.takeCheckpoint(m); err != nil { // the bitmap only has more than it must
			s.log.Warn("checkpoint skipped", "place", m.place, "error", err)
		}
	}
}

// takeCheckpoint starts a new bitmap, and gives up the old one if the copy then confirms a flush.
// The engine marks a write when it ends. So one that ended before the new bitmap is covered by the
// flush, and any other is in the new bitmap: also those that a power cut takes from the copy's cache.
func (s *service) takeCheckpoint(m *member) error {
	old := s.generations[m.place]
	if err := s.addBitmap(m.place, old+1); err != nil {
		return err
	}
	spare := old + 1
	if s.members.requestFlush(m) {
		s.generations[m.place], spare = old+1, old
	}
	return s.monitor.Execute("block-dirty-bitmap-remove", qsd.Object{"node": volumeNode, "name": nameBitmap(m.place, spare)})
}

func (s *service) beginCatchUp(ctx context.Context, c CatchUp) error {
	m, before, err := s.members.admitCopy(c)
	if m == nil {
		return err
	}
	go func() {
		defer close(m.tended)
		if before != nil {
			<-before.tended
		}
		if err := s.catchUp(ctx, m, c); err != nil {
			s.members.failMember(m, err)
		} else if s.members.requestFlush(m) {
			s.members.promoteMember(m)
			s.takeCheckpoints(m)
		}
	}()
	return nil
}

// catchUp connects m, so that it gets all new writes, and has a backup job bring it the rest. The
// job copies a block before it lets a write to it pass, so old data never land on new ones.
func (s *service) catchUp(ctx context.Context, m *member, c CatchUp) error {
	if m.isCut() {
		return context.Canceled
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-m.cut:
			cancel()
		case <-ctx.Done():
		}
	}()
	if err := s.dialMember(ctx, m, c.Target); err != nil {
		return err
	}
	select {
	case s.copying <- struct{}{}:
		defer func() { <-s.copying }()
	case <-ctx.Done():
		return ctx.Err()
	}
	job := qsd.Object{
		"job-id": jobID, "device": volumeNode, "target": nameTarget(m.place), "sync": "full", "speed": c.BytesPerSecond, "auto-dismiss": false,
		"x-perf": qsd.Object{"max-workers": 2, "max-chunk": nbd.MaxLength}, // by default it takes 64 MiB of buffers
	}
	if !c.Whole { // the bitmap stays as it is, for the next attempt if this one breaks off
		job["sync"], job["bitmap"], job["bitmap-mode"] = "bitmap", nameBitmap(m.place, s.generations[m.place]), "never"
	}
	if err := s.monitor.Execute("blockdev-backup", job); err != nil {
		return err
	}
	return errors.Join(s.followJob(m), s.monitor.Execute("job-dismiss", qsd.Object{"id": jobID}))
}

// followJob reports the job's progress until it has concluded, and cancels it when m is cut.
func (s *service) followJob(m *member) error {
	for {
		var jobs []struct {
			Status, Error string
			Copied        int64 `json:"current-progress"`
			Total         int64 `json:"total-progress"`
		}
		if err := s.monitor.Query("query-jobs", qsd.Object{}, &jobs); err != nil {
			return err
		}
		if len(jobs) != 1 {
			return fmt.Errorf("the engine has %d jobs instead of one", len(jobs))
		}
		job := jobs[0]
		s.members.noteProgress(m, job.Copied, job.Total)
		switch {
		case job.Status == "concluded" && job.Error != "":
			return fmt.Errorf("copy blocks: %s", job.Error)
		case job.Status == "concluded":
			return nil
		case m.isCut():
			_ = s.monitor.Execute("job-cancel", qsd.Object{"id": jobID}) // it may have concluded meanwhile
		}
		<-time.After(jobInterval)
	}
}
