package raftstore

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// stuckLog takes no entry until it is closed, and so holds up raft's main loop.
type stuckLog struct {
	*raft.InmemStore

	closed chan struct{}
}

func (l stuckLog) StoreLogs(logs []*raft.Log) error {
	if logs[0].Type == raft.LogBarrier {
		<-l.closed
	}
	return l.InmemStore.StoreLogs(logs)
}

// The bubble fails if a goroutine is left that waits for a future.
func TestNobodyWaitsForEverForAFutureOfRaft(t *testing.T) {
	for range 20 { // whether raft looks at its queue once more is chance
		synctest.Test(t, func(t *testing.T) {
			log := stuckLog{raft.NewInmemStore(), make(chan struct{})}
			s, err := Open(Config{ServerID: "s", Name: "p", Bootstrap: true, Storage: &Storage{
				Logs: log, Stable: log, Snapshots: raft.NewInmemSnapshotStore(), Close: func() error { return nil },
			}})
			if err != nil {
				t.Fatal(err)
			}
			<-s.leadership
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			for _, f := range []raft.Future{s.raft.Barrier(0), s.raft.LeadershipTransfer()} {
				if err := awaitFuture(ctx, f); !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("%T: %v", f, err)
				}
			}
			time.AfterFunc(time.Second, func() { close(log.closed) })
			if err := s.Close(); err != nil {
				t.Error(err)
			}
			time.Sleep(time.Minute) // for raft's own timers
		})
	}
}
