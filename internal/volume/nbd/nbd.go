// Package nbd reads and writes as much of the Network Block Device protocol as a gate needs to
// tell requests and replies apart: the fixed newstyle handshake, and simple replies.
//
// Its invariant: what it cannot frame is an error, never a reply.
package nbd

import (
	"encoding/binary"
	"fmt"
	"io"
	"syscall"
)

// MaxLength is the most bytes that one request reads or writes.
const MaxLength = 1 << 20

const (
	requestMagic = 0x25609513
	replyMagic   = 0x67446698
)

// Command is the type of a request.
type Command uint16

// The commands that [Accept] offers.
const (
	Read        Command = 0
	Write       Command = 1
	Flush       Command = 3
	WriteZeroes Command = 6
)

// Request is the header of a request. That of a Write is followed by Length bytes.
type Request struct {
	Flags   uint16
	Command Command
	Cookie  uint64 // the reply repeats it
	Offset  uint64
	Length  uint32
}

// ReadRequest reads a header, and refuses commands and lengths that [Accept] did not offer.
func ReadRequest(r io.Reader) (Request, error) {
	var b [28]byte
	if _, err := io.ReadFull(r, b[:]); err != nil {
		return Request{}, fmt.Errorf("read NBD request: %w", err)
	}
	be := binary.BigEndian
	req := Request{be.Uint16(b[4:]), Command(be.Uint16(b[6:])), be.Uint64(b[8:]), be.Uint64(b[16:]), be.Uint32(b[24:])}
	carriesData := req.Command == Read || req.Command == Write
	offered := carriesData && req.Length <= MaxLength || req.Command == Flush || req.Command == WriteZeroes
	if be.Uint32(b[:]) != requestMagic || !offered {
		return Request{}, fmt.Errorf("unexpected NBD request %x", b)
	}
	return req, nil
}

// Append appends the header to b.
func (r Request) Append(b []byte) []byte {
	be := binary.BigEndian
	b = be.AppendUint16(be.AppendUint16(be.AppendUint32(b, requestMagic), r.Flags), uint16(r.Command))
	return be.AppendUint32(be.AppendUint64(be.AppendUint64(b, r.Cookie), r.Offset), r.Length)
}

// Reply is the header of a simple reply. That of a successful Read is followed by the data.
type Reply struct {
	Errno  syscall.Errno // 0 for success; the protocol uses Linux's numbers
	Cookie uint64
}

// ReadReply reads a header.
func ReadReply(r io.Reader) (Reply, error) {
	var b [16]byte
	if _, err := io.ReadFull(r, b[:]); err != nil {
		return Reply{}, fmt.Errorf("read NBD reply: %w", err)
	}
	be := binary.BigEndian
	if be.Uint32(b[:]) != replyMagic {
		return Reply{}, fmt.Errorf("unexpected NBD reply %x", b)
	}
	return Reply{syscall.Errno(be.Uint32(b[4:])), be.Uint64(b[8:])}, nil
}

// Append appends the header to b.
func (r Reply) Append(b []byte) []byte {
	be := binary.BigEndian
	return be.AppendUint64(be.AppendUint32(be.AppendUint32(b, replyMagic), uint32(r.Errno)), r.Cookie)
}
