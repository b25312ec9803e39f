package raftstore

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/raft"

	"skein.dev/skein/api/store"
	"skein.dev/skein/internal/lib/backoff"
)

// trailingPart is the share of the log before a snapshot that stays behind it: a
// peer that was away for a moment gets entries, not everything.
const trailingPart = 4

// How often the log's size is looked at, and the longest pause after snapshots that
// failed: each writes the whole state, and on a full disk in vain.
const (
	snapshotCheck    = time.Second
	snapshotRetryMax = 5 * time.Minute
)

// takeSnapshots takes a snapshot when the log has grown by enough bytes, until ctx
// ends. Raft would count entries, which here hold from one kilobyte to a thousand
// of them. After a failure it waits twice as long each time.
func (s *Store) takeSnapshots(ctx context.Context) {
	pause := backoff.New(snapshotCheck, snapshotRetryMax)
	for pause.Wait(ctx) == nil {
		if !s.isSnapshotDue() {
			pause.Reset()
			continue
		}
		if _, err := s.snapshotNow(ctx); err != nil && ctx.Err() == nil {
			s.log.WarnContext(ctx, "could not take a snapshot", "err", err, "retryAfter", pause.Current())
			continue
		}
		pause.Reset()
	}
}

// Snapshot writes the state as a snapshot now and cuts the log behind it.
func (s *Store) Snapshot() error {
	_, err := s.snapshotNow(context.Background()) //nolint:forbidigo // its callers wait for the end
	return err
}

// WriteSnapshot writes the cluster's state to w, for [Restore]: all that was acknowledged
// before the call is in it, up to the revision that it returns and maybe more.
func (s *Store) WriteSnapshot(ctx context.Context, w io.Writer) (rev store.Revision, err error) {
	view, err := s.Current(ctx)
	if err != nil {
		return 0, err
	}
	taken, err := s.snapshotNow(ctx)
	if err != nil {
		return 0, fmt.Errorf("take a snapshot: %w", err)
	}
	_, r, err := taken.Open()
	if err != nil {
		return 0, fmt.Errorf("read the snapshot: %w", err)
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	if _, err := io.Copy(w, r); err != nil {
		return 0, fmt.Errorf("copy the snapshot: %w", err)
	}
	return view.Revision(), nil
}

func (s *Store) snapshotNow(ctx context.Context) (raft.SnapshotFuture, error) {
	entries, size := s.disk.entryCount.Load(), s.disk.byteCount.Load()
	if entries > 0 {
		err := s.reloadRaftConfig(func(rc *raft.ReloadableConfig) {
			rc.TrailingLogs = min(10_240, max(64, uint64(s.cfg.SnapshotBytes/trailingPart)*entries/max(size, 1)))
		})
		if err != nil {
			return nil, err
		}
	}
	grown := s.disk.bytesSinceSnapshot.Load()
	taken := s.raft.Snapshot()
	if err := awaitFuture(ctx, taken); err != nil {
		return nil, err
	}
	s.disk.bytesSinceSnapshot.Add(-grown)
	return taken, nil
}

func encodeUint64(v uint64) []byte { return binary.BigEndian.AppendUint64(nil, v) }

// reloadRaftConfig changes raft's settings while it runs.
func (s *Store) reloadRaftConfig(change func(*raft.ReloadableConfig)) error {
	s.reloadMu.Lock()
	defer s.reloadMu.Unlock()
	rc := s.raft.ReloadableConfig()
	change(&rc)
	if err := s.raft.ReloadConfig(rc); err != nil {
		return fmt.Errorf("reload raft's configuration: %w", err)
	}
	return nil
}
