package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/link/presence"
	"skein.dev/skein/network"
)

// makeNetwork makes the pod network, which also tells the container runtime how pods
// join it, and the part that lets it through the machine's firewall.
func (n *node) makeNetwork() (err error) {
	c := network.Config{
		Peer: n.record.Name, Peers: n.feed, Addresses: n.Addresses, ClusterCIDRs: n.ClusterCIDRs, Local: n.record.Settings.DNSAddresses(),
		Overlay: network.Overlay(n.Overlay), ReportMTU: func(mtu int) { n.uplink.change(func(u *presence.Uplink) { u.MTU = int32(mtu) }) },
		CNI:             &network.CNIConfig{Dir: n.engine.CNIConfDir(), Version: n.engine.CNIVersion(), Ranges: n.record.PodCIDRs, DataDir: filepath.Join(n.DataDir, datadir.NetworkDir)},
		ReplicaVerified: n.replicaVerified, Log: n.log.With("component", "network"), Datapath: n.datapath, ServiceCIDRs: n.ServiceCIDRs,
	}
	if c.Overlay == network.OverlayWireGuard {
		if c.WireGuardKey, err = network.EnsureWireGuardKey(filepath.Join(n.DataDir, datadir.WireGuardKeyFile)); err != nil {
			return parts.Fatal(err)
		}
		n.uplink.change(func(u *presence.Uplink) { u.WireGuardKey = c.WireGuardKey.String() })
	}
	n.network, err = network.New(c)
	n.firewall = newHostFirewall(n)
	return err
}

// ownUplink has what the pod networks of the other peers must know of this machine. A
// full peer writes it into its Peer; a worker tells the full peers, which do.
type ownUplink struct {
	mu      sync.Mutex // guards the fields below
	now     presence.Uplink
	changed chan struct{} // closed at the next change; nil: nobody waits
}

func (u *ownUplink) change(apply func(*presence.Uplink)) {
	u.mu.Lock()
	defer u.mu.Unlock()
	apply(&u.now)
	if u.changed != nil {
		close(u.changed)
		u.changed = nil
	}
}

// follow calls publish with the uplink, now and after each change, until ctx ends. One
// may run at a time.
func (u *ownUplink) follow(ctx context.Context, publish func(presence.Uplink)) {
	for {
		u.mu.Lock()
		now, changed := u.now, make(chan struct{})
		u.changed = changed
		u.mu.Unlock()
		publish(now)
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}

// sayUplink tells the full peers of the worker's uplink until ctx ends.
func (w *worker) sayUplink(ctx context.Context) error {
	w.uplink.follow(ctx, func(u presence.Uplink) { w.peers.changeHello(func(h *presence.Hello) { h.Uplink = u }) })
	return nil
}

// uplinkOf returns the uplink that is on record.
func uplinkOf(p *v1alpha1.Peer) presence.Uplink {
	return presence.Uplink{MTU: p.Spec.MTU, WireGuardKey: p.Spec.WireGuardKey}
}

// recordUplink writes what is known of a machine's uplink into its Peer, unless that says
// so already. A Peer that has gone, or is another machine's by now, is left alone.
func recordUplink(ctx context.Context, peers peerClient, name member.Name, id member.ServerID, u presence.Uplink) error {
	if u == (presence.Uplink{}) {
		return nil
	}
	p, err := peers.Get(ctx, string(name), metav1.GetOptions{})
	if apierrors.IsNotFound(err) || err == nil && p.Spec.ServerID != string(id) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read peer %s: %w", name, err)
	}
	before := uplinkOf(p)
	p.Spec.MTU, p.Spec.WireGuardKey = cmp.Or(u.MTU, before.MTU), cmp.Or(u.WireGuardKey, before.WireGuardKey)
	if uplinkOf(p) == before {
		return nil
	}
	if p.Spec.WireGuardKey != before.WireGuardKey {
		if err := checkKeyUnused(ctx, peers, p); err != nil {
			return err
		}
	}
	if _, err := peers.Update(ctx, p, metav1.UpdateOptions{}); err != nil {
		return fmt.Errorf("record uplink of %s: %w", name, err)
	}
	return nil
}

// errKeyTaken refuses the WireGuard key of another machine. WireGuard knows peers by their keys
// alone: a worker that named another's would have that one's packets sent to itself.
var errKeyTaken = errors.New("another peer has this WireGuard key")

func checkKeyUnused(ctx context.Context, peers peerClient, own *v1alpha1.Peer) error {
	all, err := peers.List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list peers: %w", err)
	}
	for _, p := range all.Items {
		if p.Name != own.Name && p.Spec.WireGuardKey == own.Spec.WireGuardKey {
			return fmt.Errorf("%w: %s", errKeyTaken, p.Name)
		}
	}
	return nil
}

// isUplinkRefused reports whether [recordUplink] would fail with err again.
func isUplinkRefused(err error) bool { return apierrors.IsInvalid(err) || errors.Is(err, errKeyTaken) }

// keepUplink records each uplink that the worker tells of, until ctx ends. All full peers
// do; one is the first.
func (s *workerServer) keepUplink(ctx context.Context, worker *v1alpha1.Peer, told <-chan presence.Uplink) {
	warned := false
	paceUplinks(ctx, told, func(u presence.Uplink) (done bool) {
		err := recordUplink(ctx, s.peers, member.Name(worker.Name), member.ServerID(worker.Spec.ServerID), u)
		if isUplinkRefused(err) && !warned {
			warned = true
			s.log.WarnContext(ctx, "what a worker says of its uplink is refused", "worker", worker.Name, "err", err)
		}
		return err == nil || isUplinkRefused(err)
	})
}

// paceUplinks calls record with the latest uplink, each second until that is done, and so
// on until ctx ends. The pause before the next uplink doubles up to a minute: each may cost
// a write, and a reconcile on every machine.
func paceUplinks(ctx context.Context, told <-chan presence.Uplink, record func(presence.Uplink) (done bool)) {
	for pause := time.Second; ; pause = min(2*pause, time.Minute) {
		var u presence.Uplink
		for u == (presence.Uplink{}) {
			select {
			case <-ctx.Done():
				return
			case u = <-told:
			}
		}
		for !record(u) {
			if sleep.For(ctx, time.Second) != nil {
				return
			}
			select {
			case u = <-told:
			default:
			}
		}
		if sleep.For(ctx, pause) != nil {
			return
		}
	}
}
