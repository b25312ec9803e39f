package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"skein.dev/skein/identity"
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

// serveKeys gives the mesh's keys to peers that are on record, until ctx ends. They prove
// who they are by their own key: their authority may be one that is no longer trusted.
func (p *peer) serveKeys(ctx context.Context) error {
	l := p.port.Listener(link.Keys)
	stop := context.AfterFunc(ctx, func() { _ = l.Close() })
	defer stop()
	var all sync.WaitGroup
	defer all.Wait()
	var asking keyAskers
	for {
		conn, err := l.Accept()
		if err != nil {
			return nil // the port has been closed
		}
		all.Go(func() {
			defer func() { _ = conn.Close() }()
			if err := p.answerKeyRequest(ctx, conn, &asking); err != nil {
				p.log.DebugContext(ctx, "keys were not delivered", "to", conn.RemoteAddr(), "err", err)
			}
		})
	}
}

// keyAskers counts the requests for keys that are under way. Each key and address has room of its
// own: else a thief could keep the peers from the keys that lock him out.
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

func (p *peer) answerKeyRequest(ctx context.Context, conn net.Conn, asking *keyAskers) error {
	far, ok := conn.(*link.Conn)
	if !ok {
		return fmt.Errorf("a link is a %T", conn)
	}
	from, _ := netip.ParseAddrPort(conn.RemoteAddr().String())
	who := keyAsker{far.Remote().Fingerprint, from.Addr()}
	if !p.membership.hasKey(far.Remote()) && p.store.Local().Get(knownPeerKeys+who.fingerprint) == nil {
		return errUnknownPeer // anybody can make a key
	}
	defer asking.addRequests(who, -1)
	if asking.addRequests(who, 1) > maxKeyRequests {
		return errors.New("it asks too much at a time")
	}
	if err := conn.SetDeadline(time.Now().Add(keysWithin)); err != nil {
		return fmt.Errorf("set deadline: %w", err)
	}
	var req keyRequest
	if err := json.NewDecoder(io.LimitReader(conn, maxKeyRequest)).Decode(&req); err != nil {
		return fmt.Errorf("read request for keys: %w", err)
	}
	reply, err := p.chooseKeyReply(ctx, req, far.Remote(), from.Addr())
	if err != nil {
		return err
	}
	if reply.Keys != nil {
		p.log.InfoContext(ctx, "gave the mesh's keys to a peer", "peer", far.Remote().Name, "at", from.Addr())
	}
	if err := json.NewEncoder(conn).Encode(reply); err != nil {
		return fmt.Errorf("send keys: %w", err)
	}
	return nil
}

// chooseKeyReply decides what a peer gets. It reads this peer's replica alone: who has the keys
// of a rotation has seen it in the log, and with it all removals before it.
func (p *peer) chooseKeyReply(ctx context.Context, req keyRequest, to link.Remote, from netip.Addr) (reply keyReply, err error) {
	if !p.membership.hasKey(to) {
		reply.Removed, err = p.wasRemoved(ctx, to.Fingerprint)
		return reply, err
	}
	view := p.store.Local()
	r, err := readRotation(view)
	if err != nil || r == nil {
		return reply, err
	}
	k, err := p.keyring.shareableKeyring(view)
	if err != nil || !isAhead(k, req) || r.Generation < k.Generation {
		return reply, err
	}
	if r.Theft && r.Step != identity.StepDone && !mayGetKeys(r, to, from) {
		p.log.WarnContext(ctx, "refused the new keys to a peer that asks from another address, or was not on record when the rotation began", "peer", to.Name, "from", from)
		return reply, nil
	}
	b, err := k.Bundle()
	reply.Keys = &b
	return reply, err
}

// wasRemoved reports whether the mesh has had a peer with that key and has none now. It needs a
// quorum, but not to say of a stranger that it is one.
func (p *peer) wasRemoved(ctx context.Context, fingerprint string) (bool, error) {
	if p.store.Local().Get(knownPeerKeys+fingerprint) == nil {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTime)
	defer cancel()
	is, err := isOnRecord(ctx, p.peers, fingerprint)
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

// askForKeys asks the other peers, as they were last known, for keys that are further than
// those that have describes, and returns the furthest. removed says that one of them knows that this peer
// was removed.
func (p *peer) askForKeys(ctx context.Context, have keyRequest, within time.Duration) (furthest *identity.Keyring, removed bool, err error) {
	p.recordMu.Lock()
	others := slices.Clone(p.record.Seeds)
	p.recordMu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	type result struct {
		reply keyReply
		err   error
	}
	replies := make(chan result, len(others))
	for _, other := range others {
		go func() {
			reply, err := p.askPeerForKeys(ctx, other, have)
			replies <- result{reply, err}
		}()
	}
	var errs []error
	for range others {
		r := <-replies
		removed = removed || r.reply.Removed
		if r.err == nil && r.reply.Keys != nil {
			var k *identity.Keyring
			if k, r.err = r.reply.Keys.Keyring(); r.err == nil && (furthest == nil || isAhead(k, describeKeys(furthest))) {
				furthest = k
			}
		}
		if r.err != nil {
			errs = append(errs, r.err)
		}
	}
	return furthest, removed, errors.Join(errs...)
}

// describeKeys returns the request of a peer that has k.
func describeKeys(k *identity.Keyring) keyRequest {
	req := keyRequest{Generation: k.Generation}
	if k.Rotation != nil {
		req.Step = k.Rotation.Step
	}
	return req
}

// errOtherKey says that a peer has another key than it had when this one last knew it.
var errOtherKey = errors.New("the peer there has another key than it had")

func (p *peer) askPeerForKeys(ctx context.Context, other identity.PeerAddress, have keyRequest) (reply keyReply, err error) {
	creds := p.linkCredentials()
	creds.Authorize = func(r link.Remote) error {
		if r.Fingerprint != other.Fingerprint {
			return fmt.Errorf("%s: %w", other.Name, errOtherKey)
		}
		return nil
	}
	dialer, err := link.NewDialer(creds)
	if err != nil {
		return reply, err
	}
	// From the address on record: after a theft no other gets the keys.
	conn, err := dialer.DialFrom(ctx, p.addressTowards(other.Address), other.Address, link.Keys, "")
	if err != nil {
		return reply, err
	}
	defer func() { _ = conn.Close() }()
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	if err := conn.SetDeadline(time.Now().Add(keysWithin)); err != nil {
		return reply, fmt.Errorf("set deadline: %w", err)
	}
	if err := json.NewEncoder(conn).Encode(have); err != nil {
		return reply, fmt.Errorf("ask %s for keys: %w", other.Name, err)
	}
	if err := json.NewDecoder(io.LimitReader(conn, maxKeyReply)).Decode(&reply); err != nil {
		return reply, fmt.Errorf("read keys of %s: %w", other.Name, err)
	}
	return reply, nil
}

// addressTowards returns the first of this peer's addresses of the family of an address.
func (p *peer) addressTowards(address string) netip.Addr {
	to, err := netip.ParseAddrPort(address)
	i := slices.IndexFunc(p.Addresses, func(a netip.Addr) bool { return err == nil && a.Is4() == to.Addr().Unmap().Is4() })
	return p.Addresses[max(i, 0)]
}

// hasKey reports whether r is on record with the key that it has proven to have.
func (m *membership) hasKey(r link.Remote) bool {
	known := m.knownFingerprints.Load()
	return known != nil && r.Fingerprint != "" && (*known)[r.ServerID] == r.Fingerprint
}
