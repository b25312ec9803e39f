package keys

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"skein.dev/skein/identity"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/mesh/wire"
	"skein.dev/skein/link"
)

// catchUpWithin bounds the question for newer keys: a start does not wait longer for peers that are lost.
const catchUpWithin = 300 * time.Millisecond

// Fetcher gets the mesh's keys from other peers. It needs no store, so it works before the components exist.
type Fetcher struct {
	certs    *Certificates
	log      *slog.Logger
	rotating sync.Mutex // held while the keyring is replaced
}

// NewFetcher returns the fetcher of the peer that has these certificates.
func NewFetcher(certs *Certificates, log *slog.Logger) *Fetcher {
	return &Fetcher{certs: certs, log: log}
}

// CatchUp takes over the keys that the mesh has made while this peer was away. It is for the time before
// there are components, and fails with roster.ErrRemoved if the mesh has removed this peer.
func (f *Fetcher) CatchUp(ctx context.Context) error {
	return f.catchUpKeys(ctx, func(_, k *identity.Keyring) error {
		f.certs.Keyring.replaceKeyring(k)
		return f.certs.RenewDue(ctx)
	})
}

// askForKeys asks the other peers, as they were last known, for keys that are further than
// those that have describes, and returns the furthest. removed says that one of them knows that this peer
// was removed.
func (f *Fetcher) askForKeys(ctx context.Context, have keyRequest, within time.Duration) (furthest *identity.Keyring, removed bool, err error) {
	others := f.certs.Own.Read().Seeds
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	type result struct {
		reply keyReply
		err   error
	}
	replies := make(chan result, len(others))
	for _, other := range others {
		go func() {
			reply, err := f.askPeerForKeys(ctx, other, have)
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
var errOtherKey = errors.New("the peer's key has changed")

func (f *Fetcher) askPeerForKeys(ctx context.Context, other identity.PeerAddress, have keyRequest) (reply keyReply, err error) {
	creds := f.certs.Credentials(func(r link.Remote) error {
		if r.Fingerprint != other.Fingerprint {
			return fmt.Errorf("%s: %w", other.Name, errOtherKey)
		}
		return nil
	})
	dialer, err := link.NewDialer(creds)
	if err != nil {
		return reply, err
	}
	// From the address on record: after a theft no other gets the keys.
	conn, err := dialer.DialFrom(ctx, f.addressTowards(other.Address), other.Address, link.Keys, "")
	if err != nil {
		return reply, err
	}
	defer func() { _ = conn.Close() }()
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	if err := conn.SetDeadline(time.Now().Add(keysWithin)); err != nil {
		return reply, fmt.Errorf("set deadline: %w", err)
	}
	if err := wire.Write(conn, have); err != nil {
		return reply, fmt.Errorf("ask %s for keys: %w", other.Name, err)
	}
	if err := wire.Read(conn, maxKeyReply, &reply); err != nil {
		return reply, fmt.Errorf("read keys of %s: %w", other.Name, err)
	}
	return reply, nil
}

// addressTowards returns the first of this peer's addresses of the family of an address.
func (f *Fetcher) addressTowards(address string) netip.Addr {
	to, err := netip.ParseAddrPort(address)
	i := slices.IndexFunc(f.certs.Machine.Addresses, func(a netip.Addr) bool { return err == nil && a.Is4() == to.Addr().Unmap().Is4() })
	return f.certs.Machine.Addresses[max(i, 0)]
}

// errKeysReplaced ends a daemon that has missed a rotation: everything in it that was read or
// checked by the old keys begins anew.
var errKeysReplaced = errors.New("the cluster's keys were replaced while this peer was unreachable")

// catchUpKeys takes over the keys that the mesh has made while this peer was out of reach, and
// has use put them in force. It fails if the mesh has removed this peer. Without an
// answer it does nothing: the others may be lost.
func (f *Fetcher) catchUpKeys(ctx context.Context, use func(old, k *identity.Keyring) error) error {
	other, removed, err := f.askForKeys(ctx, describeKeys(f.certs.Keyring.Load()), catchUpWithin)
	if other == nil {
		if removed {
			return roster.ErrRemoved
		}
		if errors.Is(err, errOtherKey) {
			f.log.WarnContext(ctx, "other peers have keys that this one does not know: all keys were replaced without it after a compromise, or those machines have rejoined; "+
				"if the cluster does not accept this peer again, run `skein reset` and `skein join`", "err", err)
		}
		return nil
	}
	f.rotating.Lock()
	defer f.rotating.Unlock()
	old := f.certs.Keyring.Load()
	k, err := f.certs.Machine.Keys().CatchUp(old, other)
	if err != nil {
		return err
	}
	f.log.InfoContext(ctx, "adopted the cluster's newer keys", "generation", k.Generation)
	return use(old, k)
}
