package raftstore

import (
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// farPeer is a transport to one peer that may be away.
type farPeer struct {
	raftTransport

	away  atomic.Bool
	stale int // connections from before its restart
}

// RequestVote implements [raft.Transport].
func (f *farPeer) RequestVote(_ raft.ServerID, _ raft.ServerAddress, _ *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if f.stale--; f.stale >= 0 {
		return io.EOF
	}
	resp.Granted = true
	return nil
}

func TestAVoteIsNotLostOnConnectionsFromBeforeARestart(t *testing.T) {
	g := &gatedTransport{raftTransport: &farPeer{stale: maxPooledConns}}
	var resp raft.RequestVoteResponse
	if err := g.RequestVote("b", "", &raft.RequestVoteRequest{}, &resp); err != nil || !resp.Granted {
		t.Errorf("got %+v, %v", resp, err)
	}
}

// AppendEntries implements [raft.Transport].
func (f *farPeer) AppendEntries(raft.ServerID, raft.ServerAddress, *raft.AppendEntriesRequest, *raft.AppendEntriesResponse) error {
	if f.away.Load() {
		return errUnreachable
	}
	return nil
}

// Raft pauses for up to ten seconds after errors in a row. So it gets one, and that when
// the peer is back.
func TestRaftHearsOfAFailureWhenThePeerIsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		peer, leads := &farPeer{}, &atomic.Bool{}
		leads.Store(true)
		g := &gatedTransport{
			raftTransport: peer, replicatesTo: func(raft.ServerID, uint64) bool { return leads.Load() },
			closed: make(chan struct{}), pause: time.Second, unreachable: map[raft.ServerID]chan struct{}{},
		}
		heartbeat := func() { _ = g.AppendEntries("b", "", &raft.AppendEntriesRequest{}, nil) }
		send := func() (took chan time.Duration) {
			took = make(chan time.Duration, 1)
			begun := time.Now()
			go func() {
				_ = g.AppendEntries("b", "", &raft.AppendEntriesRequest{PrevLogEntry: 7, Entries: []*raft.Log{{}}}, nil)
				took <- time.Since(begun)
			}()
			return took
		}

		if took := <-send(); took != 0 {
			t.Errorf("a peer that answers held up an entry for %v", took)
		}
		peer.away.Store(true)
		if took := <-send(); took != 0 {
			t.Errorf("one lost message held up raft for %v: the peer answers heartbeats", took)
		}
		heartbeat()
		failed := send()
		time.Sleep(time.Minute)
		select {
		case took := <-failed:
			t.Errorf("raft heard of the failure after %v, and the peer is still away", took)
		default:
		}
		peer.away.Store(false)
		heartbeat()
		if took := <-failed; took != time.Minute {
			t.Errorf("raft heard of the failure after %v, want it when the peer was back", took)
		}

		peer.away.Store(true)
		heartbeat()
		failed = send()
		time.Sleep(time.Minute)
		leads.Store(false)
		if took := <-failed; took > time.Minute+time.Second {
			t.Errorf("a leader that was deposed still waited until %v", took)
		}
	})
}
