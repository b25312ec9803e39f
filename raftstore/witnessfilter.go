package raftstore

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"skein.dev/skein/api/member"
)

// witnessFilter refuses those messages of a witness that no honest one sends, and that would do
// lasting harm: raft trusts its servers, and a witness is a machine that is not trusted with the
// data.
type witnessFilter struct {
	keys entryKeys
	log  ownLog
}

// ownLog is what a peer knows for sure.
type ownLog interface {
	GetLog(index uint64, l *raft.Log) error
	commitIndex() uint64
	currentTerm() uint64
}

// maxTermJump bounds by how much a witness may raise this peer's term. At the end of the numbers
// there would be no election any more, not even after a recovery.
const maxTermJump = 1 << 20

var errWitnessSnapshot = errors.New("this peer is too far behind for the witness's log: only a full peer can bring it up to date")

// openMessage decrypts the entries in a witness's request, or refuses it.
func (f witnessFilter) openMessage(command any) error {
	switch m := command.(type) {
	case *raft.AppendEntriesRequest:
		return errors.Join(f.checkSender(m.RPCHeader, m.Term), f.openEntries(m))
	case *raft.RequestVoteRequest:
		return f.checkSender(m.RPCHeader, m.Term)
	case *raft.RequestPreVoteRequest:
		return f.checkSender(m.RPCHeader, m.Term)
	case *raft.TimeoutNowRequest:
		return nil
	}
	return errWitnessSnapshot
}

func (f witnessFilter) checkSender(h raft.RPCHeader, term uint64) error {
	if !member.ServerID(h.ID).IsWitness() {
		return fmt.Errorf("a witness identifies itself as %q", h.ID)
	}
	return f.checkTerm(term)
}

func (f witnessFilter) checkTerm(term uint64) error {
	if own := f.log.currentTerm(); term > own+maxTermJump {
		return fmt.Errorf("a witness reports term %d, but this peer is at term %d", term, own)
	}
	return nil
}

// checkReply returns err, or why the reply of a server with that term is refused.
func (f witnessFilter) checkReply(from raft.ServerID, err error, term *uint64) error {
	if err == nil && member.ServerID(from).IsWitness() {
		if err = f.checkTerm(*term); err != nil {
			*term = 0
		}
	}
	return err
}

// openEntries decrypts the entries of m. They must follow each other as in a log, and replace
// nothing that is committed.
func (f witnessFilter) openEntries(m *raft.AppendEntriesRequest) error {
	index, term := m.PrevLogEntry, m.PrevLogTerm
	for _, l := range m.Entries {
		if l == nil || l.Index != index+1 || l.Index == 0 || l.Term < term || l.Term > m.Term {
			return fmt.Errorf("a witness sent entries that cannot follow entry %d of term %d", index, term)
		}
		// The only entry that a witness makes itself is the empty one with which raft begins a term.
		if beginsTerm := l.Type == raft.LogNoop && len(l.Data) == 0 && l.Term > term; !beginsTerm {
			if err := f.keys.openEntry(l); err != nil {
				return err
			}
		}
		var own raft.Log
		if l.Index <= f.log.commitIndex() && (f.log.GetLog(l.Index, &own) != nil || own.Term != l.Term) {
			return fmt.Errorf("a witness would replace entry %d, which is committed", l.Index)
		}
		index, term = l.Index, l.Term
	}
	return nil
}
