package raftstore

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"skein.dev/skein/api/store"
)

// callKind is the kind of a call between peers.
type callKind byte

const (
	callPropose   callKind = 1 // items for the log; answered when they are applied on the leader
	callReadIndex callKind = 2 // answered with the index a linearizable read must wait for
	callPing      callKind = 3 // nonce and term; answered with nonce and the voter's term
	callReport    callKind = 4 // a peer's state and its roles' progress
	callResign    callKind = 5 // a holder gives a role back
	callCondition callKind = 6 // answered with the peer's Condition
	replyBit      callKind = 0x80
)

// frame is one message: length, kind, number of the call, payload. The payload of
// a reply begins with the code of its error.
type frame struct {
	kind    callKind
	number  uint64
	payload []byte
}

const (
	frameHeader = 13
	maxPayload  = 16 << 20
)

func writeFrame(w *bufio.Writer, f frame) error {
	var h [frameHeader]byte
	binary.BigEndian.PutUint32(h[:], uint32(len(f.payload)))
	h[4] = byte(f.kind)
	binary.BigEndian.PutUint64(h[5:], f.number)
	if _, err := w.Write(h[:]); err != nil {
		return err
	}
	_, err := w.Write(f.payload)
	return err
}

func readFrame(r *bufio.Reader) (frame, error) {
	var h [frameHeader]byte
	if _, err := io.ReadFull(r, h[:]); err != nil {
		return frame{}, err
	}
	n := binary.BigEndian.Uint32(h[:])
	if n > maxPayload {
		return frame{}, fmt.Errorf("frame of %d bytes", n)
	}
	f := frame{kind: callKind(h[4]), number: binary.BigEndian.Uint64(h[5:]), payload: make([]byte, n)}
	_, err := io.ReadFull(r, f.payload)
	return f, err
}

// Errors that peers tell each other.
var (
	errNotLeader   = errors.New("not the leader")
	errUnreachable = errors.New("peer is unreachable")
	errUndelivered = errors.New("not sent") // for sure
	errRefused     = errors.New("refused by peer")
)

// wireErrors lists the errors that have a code on the wire, their index; 0 is
// none.
func wireErrors() []error {
	return []error{
		nil, errNotLeader, store.ErrOverloaded, store.ErrNoSpace, store.ErrNoQuorum,
		store.ErrUnknown, store.ErrClosed, errRefused,
	}
}

func encodeReply(payload []byte, err error) []byte {
	if err == nil {
		return append([]byte{0}, payload...)
	}
	for i, known := range wireErrors() {
		if known != nil && errors.Is(err, known) {
			return append([]byte{byte(i)}, err.Error()...)
		}
	}
	return append([]byte{byte(len(wireErrors()) - 1)}, err.Error()...)
}

func decodeReply(b []byte) ([]byte, error) {
	if len(b) == 0 || int(b[0]) >= len(wireErrors()) {
		return nil, fmt.Errorf("%w: unknown answer", errRefused)
	}
	if b[0] == 0 {
		return b[1:], nil
	}
	return nil, wireErrors()[b[0]]
}
