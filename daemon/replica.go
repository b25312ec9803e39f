package daemon

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/clusterset"
	"skein.dev/skein/gossip"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/hostaddr"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/mesh/keys"
	"skein.dev/skein/internal/mesh/recovery"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/mesh/witness"
	"skein.dev/skein/link"
	"skein.dev/skein/raftstore"
)

// peerIdentity is who a full peer is, and whom it trusts. It needs no store.
type peerIdentity struct {
	keyring  *keys.Keyring      // the cluster's authorities: every peer signs for all
	certs    *keys.Certificates // the peer's own, renewed while it runs
	fetcher  *keys.Fetcher      // of keys that it has missed
	gate     *roster.Gate       // decides about links
	standing *recovery.Member   // whether the mesh still has this peer
}

func newPeerIdentity(b *base, keyring *identity.Keyring) *peerIdentity {
	live := keys.NewKeyring(keyring)
	certs := keys.NewCertificates(keys.Config{Machine: b.machine, Own: b.own, Keyring: live, Links: &link.Links{}, Log: b.log.With("component", "certificates")})
	return &peerIdentity{
		keyring: live, certs: certs, fetcher: keys.NewFetcher(certs, b.log), gate: roster.NewGate(live.IsNewKey),
		standing: &recovery.Member{Machine: b.machine, Own: b.own, Keys: certs, Log: b.log},
	}
}

// replica is a full peer's copy of the state and its view of the others, with the port that both use.
type replica struct {
	port    *link.Port    // the one TCP port; the protocol is chosen by ALPN
	tunnels *link.Tunnels // of witnesses
	store   *raftstore.Store
	pool    *gossip.Pool // who is a member, and healthy

	programKept *atomic.Bool // the guard will not go back to the program before
	wasEmpty    bool         // the store was empty when it was opened: its readers wait until it is filled
	opened      []io.Closer  // in the order of opening
}

// openReplica takes the peer's port, TCP and UDP, and opens the store. The port comes first, because an
// address in use ends the start before anything was written. What was opened is closed if it fails.
func openReplica(ctx context.Context, b *base, id *peerIdentity, clients *link.Clients, late *latePeer) (_ *replica, err error) {
	var opened []io.Closer
	defer func() {
		if err != nil {
			closeInReverse(ctx, b.log, opened)
		}
	}()
	address := net.JoinHostPort("", strconv.Itoa(b.Port))
	port, err := link.Open(ctx, link.Config{
		Address: address, Credentials: id.certs.Credentials(id.gate.Authorize), Protocols: listProtocols(b.APIOnly()), Clients: clients, Log: b.log.With("component", "link"),
		Foreign: map[string]func(context.Context, net.Conn) error{clusterset.Protocol: late.admitLink},
	})
	if errors.Is(err, link.ErrPortInUse) {
		return nil, parts.Fatal(hint.Add(err, "stop the process that uses the port"))
	}
	if err != nil {
		return nil, err
	}
	opened = append(opened, port)
	tunnels, programKept := port.NewTunnels(link.Raft, link.Peer), new(atomic.Bool)
	packets, err := link.ListenPacket(ctx, address)
	if err != nil {
		return nil, err
	}
	opened = append(opened, packets)
	store, err := openStore(b, id, port, tunnels, programKept)
	if err != nil {
		return nil, err
	}
	opened = append(opened, store)
	// Of a cluster that exists an empty replica knows no pod. Acted upon, that would end all.
	wasEmpty := !b.record.First && store.Incarnation() == ""
	pool, err := newGossip(b, id, port, packets)
	if err != nil {
		return nil, err
	}
	return &replica{port: port, tunnels: tunnels, store: store, pool: pool, programKept: programKept, wasEmpty: wasEmpty, opened: opened}, nil
}

func closeInReverse(ctx context.Context, log *slog.Logger, opened []io.Closer) {
	var errs []error
	for _, c := range slices.Backward(opened) {
		errs = append(errs, c.Close())
	}
	if err := errors.Join(errs...); err != nil && !errors.Is(err, net.ErrClosed) {
		log.WarnContext(ctx, "cannot close all files of the peer", "err", err)
	}
}

// listProtocols returns the peer protocols of the one port.
func listProtocols(apiOnly bool) []link.Protocol {
	all := []link.Protocol{link.Raft, link.Peer, link.Gossip, link.Program, link.Lease, link.Keys, link.Witness, link.Relay}
	if !apiOnly {
		all = append(all, link.Images)
	}
	return all
}

// openStore opens the store. From here on the peer takes part in consensus, though it
// serves no requests before its parts run.
func openStore(b *base, id *peerIdentity, port *link.Port, tunnels *link.Tunnels, programKept *atomic.Bool) (*raftstore.Store, error) {
	l, err := newPeerDialer(b, id)
	if err != nil {
		return nil, err
	}
	return raftstore.Open(raftstore.Config{
		Dir: filepath.Join(b.DataDir, datadir.RaftDir), ServerID: b.record.ServerID, Name: b.record.Name,
		Address: b.machine.Address(), Bootstrap: b.record.First, Declines: b.machine.Declines,
		Raft:    witness.ThroughTunnels(l.raftNetwork(port, link.Raft), tunnels, link.Raft),
		PeerRPC: witness.ThroughTunnels(l.raftNetwork(port, link.Peer), tunnels, link.Peer), WitnessKeys: id.keyring.ListWitnessKeys,
		Log: b.log.With("component", "store"), OnTrial: func() bool { return !programKept.Load() },
	})
}

// newGossip makes the membership protocol. It begins with the peers that were last known
// and finds those that have moved by broadcasts, so it needs no quorum.
func newGossip(b *base, id *peerIdentity, port *link.Port, packets net.PacketConn) (*gossip.Pool, error) {
	l, err := newPeerDialer(b, id)
	if err != nil {
		return nil, err
	}
	keyring := id.keyring.Load()
	return gossip.New(gossip.Config{
		Self: gossip.Member{
			Name: b.record.Name, ServerID: b.record.ServerID, Addresses: b.Addresses,
			Port: uint16(b.Port), Zone: b.Zone, Version: b.version,
		},
		Keys: keyring.GossipKeys(), Mesh: keyring.Cluster.ID + "/" + keyring.Cluster.Incarnation,
		Packets: packets, Streams: port.Listener(link.Gossip), Dialer: l, Prober: l,
		Records: roster.SeedMembers(b.record.Seeds), Seeds: b.Seeds,
		Near: func() []net.Addr { return hostaddr.ListBroadcasts(b.Addresses, b.Port) }, Log: b.log.With("component", "gossip"),
	})
}

// whenFilled delays run until the replica has what the cluster has. That of a peer that
// joins, or has lost its data, is empty at first: no Service, no pod and no peer
// would be the truth for all that read it.
func (r *replica) whenFilled(run func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		for r.wasEmpty && !r.store.Verified() {
			if sleep.For(ctx, 50*time.Millisecond) != nil {
				return nil //nolint:nilerr // ctx has ended
			}
		}
		return run(ctx)
	}
}
