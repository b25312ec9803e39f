package raftstore

import (
	"errors"
	"io"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"skein.dev/skein/api/member"
)

// peerTransport carries raft's messages over the network. It keeps the state from witnesses, and
// from raft what a witness may not say.
//
// Raft's messages name their sender, but nobody checks that. So connections of witnesses go to a
// transport of their own, and all that comes out of that one is a witness's. It has no fast path for
// heartbeats, which would pass the filter by.
type peerTransport struct {
	*raft.NetworkTransport // to all servers, and from full peers

	fromWitnesses *raft.NetworkTransport
	filter        witnessFilter
	rpcs          chan raft.RPC // from both
}

func newPeerTransport(s *Store) *peerTransport {
	stream := newRaftStream(s)
	open := func(stream raft.StreamLayer) *raft.NetworkTransport {
		return raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			ServerAddressProvider: s.members, Logger: newRaftLogger(s.log), MaxPool: maxPooledConns, Timeout: 5 * time.Second,
			// No pipelining: in raft v1.7.3 its sender waits for ever for a
			// decoder that has ended, when a follower refuses one of two
			// messages in flight. That follower gets no entry any more, and
			// Shutdown never returns. Entries are batched anyway.
			MaxRPCsInFlight:         1,
			Stream:                  stream,
			MsgpackUseNewTimeFormat: true,
		})
	}
	return &peerTransport{
		NetworkTransport: open(stream), fromWitnesses: open(witnessStream{stream}),
		filter: witnessFilter{keys: s.cfg.WitnessKeys, log: s.disk}, rpcs: make(chan raft.RPC, 1),
	}
}

// triggerElection has this peer stand for election as soon as raft runs, by the message with which
// a leader hands over. It is called before passMessagesOn.
func (t *peerTransport) triggerElection() {
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}
	t.rpcs <- raft.RPC{Command: &raft.TimeoutNowRequest{RPCHeader: header}, RespChan: make(chan raft.RPCResponse, 1)}
}

// passMessagesOn gives raft the messages of other servers until done is closed.
func (t *peerTransport) passMessagesOn(done <-chan struct{}) {
	for {
		var rpc raft.RPC
		select {
		case <-done:
			return
		case rpc = <-t.NetworkTransport.Consumer():
		case rpc = <-t.fromWitnesses.Consumer():
			if err := t.filter.openMessage(rpc.Command); err != nil {
				rpc.Respond(struct{}{}, err)
				continue
			}
		}
		select {
		case t.rpcs <- rpc:
		case <-done:
			return
		}
	}
}

// Consumer implements [raft.Transport].
func (t *peerTransport) Consumer() <-chan raft.RPC { return t.rpcs }

// AppendEntries implements [raft.Transport].
func (t *peerTransport) AppendEntries(to raft.ServerID, at raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if member.ServerID(to).IsWitness() && len(args.Entries) > 0 {
		sealed := *args
		sealed.Entries = make([]*raft.Log, len(args.Entries))
		for i, l := range args.Entries {
			var err error
			if sealed.Entries[i], err = t.filter.keys.sealEntry(l); err != nil {
				return err
			}
		}
		args = &sealed
	}
	return t.NetworkTransport.AppendEntries(to, at, args, resp)
}

// InstallSnapshot implements [raft.Transport]. A witness gets index, term and configuration.
func (t *peerTransport) InstallSnapshot(to raft.ServerID, at raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	if member.ServerID(to).IsWitness() {
		empty := *args
		empty.Size = 0
		args, data = &empty, strings.NewReader("")
	}
	return t.NetworkTransport.InstallSnapshot(to, at, args, resp, data)
}

// RequestVote implements [raft.Transport]. A candidate takes over the term of a reply.
func (t *peerTransport) RequestVote(to raft.ServerID, at raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return t.filter.checkReply(to, t.NetworkTransport.RequestVote(to, at, args, resp), &resp.Term)
}

// RequestPreVote implements [raft.WithPreVote].
func (t *peerTransport) RequestPreVote(to raft.ServerID, at raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return t.filter.checkReply(to, t.NetworkTransport.RequestPreVote(to, at, args, resp), &resp.Term)
}

// Close implements [raft.WithClose].
func (t *peerTransport) Close() error {
	return errors.Join(t.NetworkTransport.Close(), t.fromWitnesses.Close())
}
