package gossip

import (
	"bytes"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net"
	"time"

	"github.com/hashicorp/memberlist"

	"skein.dev/skein/gossip/view"
	"skein.dev/skein/internal/lib/backoff"
)

// By calls peers find each other after all their addresses have changed. A call is
// one packet to all machines of the local network, at the mesh's own port, with the
// caller's name and addresses. It is encrypted with the gossip key, so that others
// learn nothing of it. It is a hint only: its receiver probes the address, where TLS
// proves the server id, and then the two gossip again. An attacker can record a call
// and send it again, so each counts once. It carries a number and no time: after the
// power cut that calls are made for, a machine without a battery-backed clock has a
// wrong one, and must be found all the same.

// callMark begins a call; memberlist's packets begin with its label's mark.
const callMark = "skein-call/1\x00"

// The pauses between calls while a recorded peer is missing: they double up to lastCall.
const (
	firstCall = time.Second
	lastCall  = time.Minute
)

// callMessage is the encrypted content of a call.
type callMessage struct {
	Mesh   string          `json:"mesh"`
	Name   string          `json:"name"`
	Meta   json.RawMessage `json:"meta"`
	Number uint64          `json:"number"` // grows from call to call of one start of the daemon
}

// findMissingPeers sends calls, and asks the configured seeds, until gossip reaches all
// peers on record. It sleeps while none is missing.
func (p *Pool) findMissingPeers(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.peerMissing:
		}
		pause := backoff.New(firstCall, lastCall)
		for p.isPeerMissing() {
			p.callMissingPeers(ctx)
			if pause.Wait(ctx) != nil {
				return
			}
		}
	}
}

func (p *Pool) isPeerMissing() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.misses
}

func (p *Pool) callMissingPeers(ctx context.Context) {
	list := p.currentMemberlist()
	if list == nil {
		return
	}
	for _, at := range p.cfg.Seeds {
		if _, err := list.Join([]string{at.String()}); err != nil {
			p.cfg.Log.DebugContext(ctx, "ask seed", "address", at, "err", err)
		}
	}
	if p.cfg.Near == nil {
		return
	}
	packet, err := p.encryptCall()
	if err != nil {
		p.cfg.Log.WarnContext(ctx, "call peers", "err", err)
		return
	}
	for _, at := range p.cfg.Near() {
		if _, err := p.cfg.Packets.WriteTo(packet, at); err != nil {
			p.cfg.Log.DebugContext(ctx, "call peers", "address", at, "err", err)
		}
	}
}

func (p *Pool) encryptCall() ([]byte, error) {
	meta, err := encodeMeta(p.cfg.Self)
	if err != nil {
		return nil, err
	}
	p.callsSent++
	text, err := json.Marshal(callMessage{Mesh: p.cfg.Mesh, Name: string(p.cfg.Self.Name), Meta: meta, Number: p.callsSent})
	if err != nil {
		return nil, fmt.Errorf("encode call: %w", err)
	}
	seal, err := newCallCipher(p.ring.GetPrimaryKey())
	if err != nil {
		return nil, err
	}
	nonce := make([]byte, seal.NonceSize())
	_, _ = rand.Read(nonce) // never fails
	out := append([]byte(callMark), nonce...)
	return seal.Seal(out, nonce, text, []byte(callMark)), nil
}

// decryptCall decrypts a call of this mesh and returns the caller and the call's number.
func decryptCall(packet []byte, mesh string, keys [][]byte) (Member, uint64, bool) {
	sealed := packet[len(callMark):]
	for _, key := range keys {
		seal, err := newCallCipher(key)
		if err != nil || len(sealed) < seal.NonceSize() {
			continue
		}
		text, err := seal.Open(nil, sealed[:seal.NonceSize()], sealed[seal.NonceSize():], []byte(callMark))
		if err != nil {
			continue
		}
		var c callMessage
		if json.Unmarshal(text, &c) != nil || c.Mesh != mesh {
			return Member{}, 0, false
		}
		m, err := decodeMeta(&memberlist.Node{Name: c.Name, Meta: c.Meta})
		return m, c.Number, err == nil
	}
	return Member{}, 0, false
}

// maxCallNumbers bounds the memory for callNumbers.
const maxCallNumbers = 4096

// callNumbers holds the number of the last call by the boot ID of the calling daemon,
// to ignore calls that are sent again.
type callNumbers map[string]uint64

// recordIfNewer notes a call and reports whether it is newer than all others of that boot.
func (h callNumbers) recordIfNewer(boot string, number uint64) bool {
	if last, ok := h[boot]; ok && number <= last {
		return false
	}
	if len(h) >= maxCallNumbers {
		clear(h) // an old call may then cost one more probe
	}
	h[boot] = number
	return true
}

func newCallCipher(key []byte) (cipher.AEAD, error) {
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, fmt.Errorf("seal call: %w", err)
	}
	seal, err := cipher.NewGCM(block)
	if err != nil {
		return nil, fmt.Errorf("seal call: %w", err)
	}
	return seal, nil
}

// callReader handles the calls among the packets that arrive and passes the others on
// to memberlist. One goroutine reads from it.
type callReader struct {
	net.PacketConn
	p       *Pool
	numbers callNumbers
}

// ReadFrom implements net.PacketConn.
func (e callReader) ReadFrom(b []byte) (int, net.Addr, error) {
	for {
		n, from, err := e.PacketConn.ReadFrom(b)
		if err != nil || !bytes.HasPrefix(b[:n], []byte(callMark)) {
			return n, from, err //nolint:wrapcheck // it stands for the connection itself
		}
		if m, number, ok := decryptCall(b[:n], e.p.cfg.Mesh, e.p.ring.GetKeys()); ok && e.numbers.recordIfNewer(m.Boot, number) {
			e.p.queueEvent(view.Called{Member: m})
		}
	}
}
