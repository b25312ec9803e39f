package raftstore

import (
	"errors"
	"io"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
)

// gatedTransport is raft's transport, but an error in sending entries to a peer
// that does not answer heartbeats is returned only when it answers them again.
// Otherwise raft (v1.7.3, replicateTo) would retry with pauses that grow to ten
// seconds, and a peer that comes back after a minute would for so long learn
// nothing of what it has missed.
type gatedTransport struct {
	raftTransport

	replicatesTo func(to raft.ServerID, term uint64) bool // whether this peer leads in term, and to is a server
	closed       <-chan struct{}
	pause        time.Duration // between two calls of it

	mu          sync.Mutex // guards away
	unreachable map[raft.ServerID]chan struct{}
}

// raftTransport has the methods of [raft.NetworkTransport] that raft uses.
type raftTransport interface {
	raft.Transport
	raft.WithPreVote
	raft.WithClose
}

// AppendEntries implements [raft.Transport].
func (p *gatedTransport) AppendEntries(to raft.ServerID, at raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	err := p.raftTransport.AppendEntries(to, at, args, resp)
	if args.PrevLogEntry == 0 && len(args.Entries) == 0 { // a heartbeat
		p.recordHeartbeat(to, err == nil)
	} else if err != nil {
		args.Entries = nil // raft reads them anew
		p.waitUntilReachable(to, args.Term)
	}
	return err
}

// InstallSnapshot implements [raft.Transport].
func (p *gatedTransport) InstallSnapshot(to raft.ServerID, at raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	err := p.raftTransport.InstallSnapshot(to, at, args, resp, data)
	if err != nil {
		p.waitUntilReachable(to, args.Term)
	}
	return err
}

// RequestVote implements [raft.Transport].
func (p *gatedTransport) RequestVote(to raft.ServerID, at raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return repeatOnStaleConn(func() error { return p.raftTransport.RequestVote(to, at, args, resp) })
}

// RequestPreVote implements [raft.WithPreVote].
func (p *gatedTransport) RequestPreVote(to raft.ServerID, at raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return repeatOnStaleConn(func() error { return p.raftTransport.RequestPreVote(to, at, args, resp) })
}

// maxPooledConns is how many connections to each peer raft's transport keeps for later.
const maxPooledConns = 4

// repeatOnStaleConn repeats a call that failed because its connection had ended. Those that
// raft's transport has kept from before a peer's restart are found out only by their use, one
// after the other, and a lost request for a vote costs the time of another election.
func repeatOnStaleConn(call func() error) error {
	for range maxPooledConns {
		if err := call(); !isConnEnded(err) {
			return err
		}
	}
	return call()
}

func isConnEnded(err error) bool {
	return slices.ContainsFunc([]error{io.EOF, io.ErrClosedPipe, net.ErrClosed, syscall.EPIPE, syscall.ECONNRESET}, func(ended error) bool {
		return errors.Is(err, ended)
	})
}

// recordHeartbeat takes note of whether a peer has answered a heartbeat.
func (p *gatedTransport) recordHeartbeat(id raft.ServerID, answered bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	back := p.unreachable[id]
	switch {
	case answered && back != nil:
		close(back)
		delete(p.unreachable, id)
	case !answered && back == nil:
		p.unreachable[id] = make(chan struct{})
	}
}

// waitUntilReachable waits while a peer does not answer heartbeats and is still to
// be sent entries.
func (p *gatedTransport) waitUntilReachable(id raft.ServerID, term uint64) {
	p.mu.Lock()
	back := p.unreachable[id]
	p.mu.Unlock()
	for back != nil && p.replicatesTo(id, term) {
		select {
		case <-back:
			return
		case <-p.closed:
			return
		case <-time.After(p.pause):
		}
	}
}

// replicatesTo reports whether this peer leads in term, and to is one of the servers.
func (s *Store) replicatesTo(to raft.ServerID, term uint64) bool {
	r := s.disk.raft.Load() // nil while raft starts
	return r != nil && r.State() == raft.Leader && r.CurrentTerm() == term &&
		slices.ContainsFunc(s.members.raftServers(), func(srv raft.Server) bool { return srv.ID == to })
}
