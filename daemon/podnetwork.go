package daemon

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/link/presence"
	"skein.dev/skein/network"
)

// makeNetwork makes the pod network, which also tells the container runtime how pods
// join it.
func (n *node) makeNetwork() (err error) {
	c := network.Config{
		Peer: n.record.Name, Peers: n.feed, Addresses: n.Addresses, ClusterCIDRs: n.ClusterCIDRs, Local: n.record.Settings.dnsAddresses(),
		Overlay: network.Overlay(n.Overlay), ReportMTU: n.uplink.setMTU,
		CNI:             &network.CNIConfig{Dir: n.engine.CNIConfDir(), Ranges: n.record.PodCIDRs, DataDir: filepath.Join(n.DataDir, networkDir)},
		ReplicaVerified: n.replicaVerified, Log: n.log.With("component", "network"), Datapath: n.datapath,
	}
	n.network, err = network.New(c)
	return err
}

// ownUplink has what the pod networks of the other peers must know of this machine. A
// full peer writes it into its Peer; a worker tells the full peers, which do.
type ownUplink struct {
	mu      sync.Mutex // guards the fields below
	now     presence.Uplink
	changed chan struct{} // closed at the next change; nil: nobody waits
}

func (u *ownUplink) setMTU(mtu int) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.now.MTU = int32(mtu)
	if u.changed != nil {
		close(u.changed)
		u.changed = nil
	}
}

// follow calls publish with the uplink, now and after each change, until ctx ends.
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
func uplinkOf(p *v1alpha1.Peer) presence.Uplink { return presence.Uplink{MTU: p.Spec.MTU} }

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
	p.Spec.MTU = cmp.Or(u.MTU, before.MTU)
	if uplinkOf(p) == before {
		return nil
	}
	if _, err := peers.Update(ctx, p, metav1.UpdateOptions{}); err != nil {
		return fmt.Errorf("record uplink of %s: %w", name, err)
	}
	return nil
}

// keepUplink records each uplink that the worker tells of, until ctx ends. All full peers
// do; one is the first.
func (s *workerServer) keepUplink(ctx context.Context, worker *v1alpha1.Peer, told <-chan presence.Uplink) {
	var u presence.Uplink
	var again <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case u = <-told:
		case <-again:
		}
		again = nil
		switch err := recordUplink(ctx, s.peers, member.Name(worker.Name), member.ServerID(worker.Spec.ServerID), u); {
		case apierrors.IsInvalid(err):
			s.log.WarnContext(ctx, "what a worker says of its uplink is refused", "worker", worker.Name, "err", err)
		case err != nil:
			again = time.After(time.Second)
		}
	}
}
