package keys

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"skein.dev/skein/identity"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/mesh/wire"
	"skein.dev/skein/link"
)

// keyRequest asks another peer for the mesh's keys, by what the asking one has.
type keyRequest struct {
	Generation int           `json:"generation"`
	Step       identity.Step `json:"step,omitempty"` // of the next generation's
}

// keyReply has the keys if they are further than those of the asking peer.
type keyReply struct {
	Keys *identity.Bundle `json:"keys,omitempty"`
	// Removed says that the mesh has removed the peer that asks.
	Removed bool `json:"removed,omitempty"`
}

const (
	// keysWithin bounds the exchange with one peer.
	keysWithin = 5 * time.Second
	// maxKeyRequests is how many requests with one key from one address are answered at a time.
	maxKeyRequests = 4
	maxKeyRequest  = 1 << 10
	maxKeyReply    = 1 << 20
)

// ServeKeys gives the mesh's keys to peers that are on record, until ctx ends. They prove
// who they are by their own key: their authority may be one that is no longer trusted.
func (ro *Rotator) ServeKeys(ctx context.Context, l net.Listener) error {
	var asking keyAskers
	return wire.ServePeers(ctx, l, ro.Log, func(conn *link.Conn) {
		defer func() { _ = conn.Close() }()
		if err := ro.answerKeyRequest(ctx, conn, &asking); err != nil {
			ro.Log.DebugContext(ctx, "cannot deliver keys", "to", conn.RemoteAddr(), "err", err)
		}
	})
}

// keyAskers counts the requests for keys that are under way. Each key and address has room of its
// own: else a thief could keep the peers from the keys that lock the thief out.
type keyAskers struct {
	mu    sync.Mutex // guards count
	count map[keyAsker]int
}

type keyAsker struct {
	fingerprint string
	from        netip.Addr
}

// addRequests changes the count of who by n, and returns it.
func (a *keyAskers) addRequests(who keyAsker, n int) int {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.count == nil {
		a.count = map[keyAsker]int{}
	}
	if a.count[who] += n; a.count[who] == 0 {
		delete(a.count, who)
	}
	return a.count[who]
}

func (ro *Rotator) answerKeyRequest(ctx context.Context, conn *link.Conn, asking *keyAskers) error {
	from, _ := netip.ParseAddrPort(conn.RemoteAddr().String())
	who := keyAsker{conn.Remote().Fingerprint, from.Addr()}
	if !ro.HasKey(conn.Remote()) && ro.Store.Local().Get(roster.KnownPeerKeys+who.fingerprint) == nil {
		return roster.ErrUnknownPeer // anybody can make a key
	}
	defer asking.addRequests(who, -1)
	if asking.addRequests(who, 1) > maxKeyRequests {
		return errors.New("too many concurrent requests")
	}
	if err := conn.SetDeadline(time.Now().Add(keysWithin)); err != nil {
		return fmt.Errorf("set deadline: %w", err)
	}
	var req keyRequest
	if err := wire.Read(conn, maxKeyRequest, &req); err != nil {
		return fmt.Errorf("read request for keys: %w", err)
	}
	reply, err := ro.chooseKeyReply(ctx, req, conn.Remote(), from.Addr())
	if err != nil {
		return err
	}
	if reply.Keys != nil {
		ro.Log.InfoContext(ctx, "sent the cluster's keys to a peer", "peer", conn.Remote().Name, "at", from.Addr())
	}
	if err := wire.Write(conn, reply); err != nil {
		return fmt.Errorf("send keys: %w", err)
	}
	return nil
}

// chooseKeyReply decides what a peer gets. It reads this peer's replica alone: who has the keys
// of a rotation has seen it in the log, and with it all removals before it.
func (ro *Rotator) chooseKeyReply(ctx context.Context, req keyRequest, to link.Remote, from netip.Addr) (reply keyReply, err error) {
	if !ro.HasKey(to) {
		reply.Removed, err = ro.wasRemoved(ctx, to.Fingerprint)
		return reply, err
	}
	view := ro.Store.Local()
	r, err := ReadRotation(view)
	if err != nil || r == nil {
		return reply, err
	}
	k, err := ro.getKeyring().Shareable(view)
	if err != nil || !isAhead(k, req) || r.Generation < k.Generation {
		return reply, err
	}
	if r.Theft && r.Step != identity.StepDone && !mayGetKeys(r, to, from) {
		ro.Log.WarnContext(ctx, "denied the new keys to a peer that connects from a different address, or was not a member when the rotation began", "peer", to.Name, "from", from)
		return reply, nil
	}
	b, err := k.Bundle()
	reply.Keys = &b
	return reply, err
}

// wasRemoved reports whether the mesh has had a peer with that key and has none now. It needs a
// quorum, but not to say of a stranger that it is one.
func (ro *Rotator) wasRemoved(ctx context.Context, fingerprint string) (bool, error) {
	if ro.Store.Local().Get(roster.KnownPeerKeys+fingerprint) == nil {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, roster.LookupTime)
	defer cancel()
	is, err := roster.IsOnRecord(ctx, ro.Peers, fingerprint)
	return err == nil && !is, err
}

// isAhead reports whether k is further than the keys of the peer that asks.
func isAhead(k *identity.Keyring, req keyRequest) bool {
	if k.Generation != req.Generation {
		return k.Generation > req.Generation
	}
	return k.Rotation != nil && (req.Step == "" || !req.Step.Reached(k.Rotation.Step))
}

// mayGetKeys reports whether a peer may have the keys that are made after a theft. The thief
// can show what was on the stolen disk, but not from the address of the machine.
func mayGetKeys(r *identity.RotationRecord, to link.Remote, from netip.Addr) bool {
	return slices.ContainsFunc(r.Peers, func(p identity.PeerAddress) bool {
		at, err := netip.ParseAddrPort(p.Address)
		return err == nil && p.ServerID == to.ServerID && p.Fingerprint == to.Fingerprint && at.Addr().Unmap() == from.Unmap()
	})
}
