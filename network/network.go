// Package network is the kernel adapter of the pod network: routes between
// the peers' pod ranges, VXLAN where packets do not pass directly or WireGuard
// everywhere, masquerading of what leaves the cluster, and the addresses that a
// peer serves itself.
//
// Its invariant: it changes only its own objects in the kernel, which have its
// route protocol number, interface names and nftables tables, and deletes none
// before the peer's replica is verified.
package network

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/network/ns"
)

// The names and numbers of Skein's objects in the kernel.
const (
	// VXLANLink is the interface of the overlay.
	VXLANLink = "skein-vx"
	// WireGuardLink is that of OverlayWireGuard.
	WireGuardLink = "skein-wg"
	// LocalLink is the interface that carries Config.Local, and the addresses of probes.
	LocalLink = "skein-dns"
	// RouteProtocol marks the routes to other peers' pod ranges.
	RouteProtocol = 83
	// VXLANPort is the overlay's UDP port, unless configured.
	VXLANPort = 8472
	// WireGuardPort is the same: a mesh has one of the two tunnels, so firewalls, the
	// checks before a start and the ports that Services cannot have know one port.
	WireGuardPort = VXLANPort

	defaultVNI     = 83
	debounce       = 50 * time.Millisecond
	retryAfter     = 5 * time.Second
	unverifiedPoll = time.Second
	defaultRecheck = time.Minute
)

// Config configures a Network. Peer and Peers are required.
type Config struct {
	// Peer is this peer's name in Peers.
	Peer member.Name
	// Peers are all peers with their pod ranges.
	Peers Source
	// Addresses are this machine's, by which its link is found; default: those in Peers.
	Addresses []netip.Addr
	// ClusterCIDRs are the ranges that peers' ranges are cut from; traffic
	// between them keeps its source address.
	ClusterCIDRs []netip.Prefix
	// ServiceCIDRs are the ranges of Services. With OverlayWireGuard no other machine
	// reaches them in plain text.
	ServiceCIDRs []netip.Prefix
	// Local are addresses that this peer serves itself, such as the cluster's
	// DNS. A dummy interface has them.
	Local []netip.Addr
	// Overlay says when to use a tunnel; default: where pods are not reached directly.
	Overlay Overlay
	// WireGuardKey is required with OverlayWireGuard.
	WireGuardKey WireGuardKey
	// Recheck is how often OverlayAuto measures again, at the cost of two echo
	// requests for each peer on the same link; default: once a minute.
	Recheck time.Duration
	// VXLANPort is the UDP port of the overlay (default 8472), VNI its
	// network identifier (default 83).
	VXLANPort, VNI int
	// CNI says how the container runtime is told of the pod network; nil: it is not.
	// While another network's configuration is in its directory and none of our pods
	// is left, only Local is kept in the kernel.
	CNI *CNIConfig
	// ReportMTU is called with the MTU of the machine's link, at first and when that
	// has changed. It must not block, and may be nil.
	ReportMTU func(int)
	// Datapath is the machine's; default: that with nftables.
	Datapath Datapath
	// NetNS is the path of the network namespace to work in; default: the
	// process's own.
	NetNS string
	// ReplicaVerified is that of component.Kit; nil: the replica is always verified.
	ReplicaVerified func() bool
	// Log may be nil.
	Log *slog.Logger
}

// Network keeps routes, links and rules in the kernel as the list of peers
// requires.
type Network struct {
	cfg    Config
	log    *slog.Logger
	prober *prober
	// hasYielded says that other is set, to those who cannot wait for mu.
	hasYielded atomic.Bool

	mu        sync.Mutex // held while the kernel is reconciled; guards the fields below
	wireGuard wireGuard
	linkMTU   int           // as last seen; 0: never
	other     string        // the configuration of the network that has the pods; "": none
	unrouted  []member.Name // as last logged
}

// New checks the configuration; it touches nothing.
func New(c Config) (*Network, error) {
	if c.Peer == "" || c.Peers == nil {
		return nil, errors.New("network: Peer and Peers are needed")
	}
	if c.Overlay == OverlayWireGuard && c.WireGuardKey == (WireGuardKey{}) {
		return nil, errors.New("network: WireGuard needs a key")
	}
	if c.Overlay == OverlayWireGuard && c.Datapath.NoNftables {
		return nil, errors.New("network: WireGuard needs nftables to keep unencrypted traffic away from pods")
	}
	if c.VXLANPort == 0 {
		c.VXLANPort = VXLANPort
	}
	if c.VNI == 0 {
		c.VNI = defaultVNI
	}
	if c.Recheck == 0 {
		c.Recheck = defaultRecheck
	}
	if c.ReportMTU == nil {
		c.ReportMTU = func(int) {}
	}
	if c.ReplicaVerified == nil {
		c.ReplicaVerified = func() bool { return true }
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return &Network{cfg: c, log: c.Log, prober: newProber(c)}, nil
}

// HasYielded reports whether another network connects the machine's new pods.
func (n *Network) HasYielded() bool { return n.hasYielded.Load() }

// Run reconciles the kernel until ctx ends: at the start, at each change of the
// peers, of the kernel's links, addresses and routes and of the runtime's network
// configurations, and again after an error. It returns an error only if no pod can
// be connected: netlink does not work at all, or the runtime cannot be told.
func (n *Network) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	events, err := n.subscribeNetlink(ctx)
	if err != nil {
		cancel()
		return err
	}
	defer events.waitForGoroutines()
	defer cancel()
	events.done.Go(func() { n.prober.run(ctx, events.requestReconcile) })
	n.watchCNIDir(ctx, events)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		changed := n.cfg.Peers.Changed()
		again, err := n.reconcileOnce(ctx)
		if err != nil {
			return err
		}
		if !timer.Stop() {
			select {
			case <-timer.C:
			default:
			}
		}
		if again > 0 {
			timer.Reset(again)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-timer.C:
		case <-events.wake:
			if sleep.For(ctx, debounce) != nil {
				return nil
			}
			events.clearRequests()
		}
	}
}

// reconcileOnce reconciles and returns when to do so again without an event; 0:
// never.
func (n *Network) reconcileOnce(ctx context.Context) (time.Duration, error) {
	verified := n.cfg.ReplicaVerified()
	switch err := n.Reconcile(ctx); {
	case errors.Is(err, errNoCNIConfig):
		return 0, err
	case errors.Is(err, netlink.ErrDumpInterrupted): // a pod came or went while links or routes were listed
		return debounce, nil
	case err != nil:
		if ctx.Err() == nil {
			n.log.WarnContext(ctx, "reconciling the pod network failed", "err", err, "retryAfter", retryAfter)
		}
		return retryAfter, nil
	case !verified:
		return unverifiedPoll, nil
	}
	return 0, nil
}

// Reconcile brings the kernel, and the runtime's configuration, once to the state
// that the peers require. It may run beside Run.
func (n *Network) Reconcile(ctx context.Context) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	k, err := openKernel(n.cfg)
	if err != nil {
		return err
	}
	defer k.close()
	f, err := n.gatherFactsLocked(k)
	if err != nil {
		return err
	}
	p := makePlan(f)
	// A list without this peer is not complete yet.
	mayDelete := n.cfg.ReplicaVerified() && len(p.self.PodCIDRs) > 0
	cniErr := n.syncCNIConfigLocked(ctx, p.mtu)
	if n.other != "" {
		pods, err := k.listPodLinks()
		if err != nil {
			return errors.Join(cniErr, err)
		}
		if len(pods) == 0 {
			p, mayDelete = plan{}, true // that does not depend on the list
		}
		p.yieldRoutes()
	}
	if len(p.unrouted) > 0 && !slices.Equal(p.unrouted, n.unrouted) {
		n.log.WarnContext(ctx, "no route to the pods of some peers: they or this peer have no address in the tunnel's IP family",
			"peers", p.unrouted, "ipv4", tunnelsUseIPv4(f))
	}
	n.unrouted = p.unrouted
	errs := []error{
		cniErr,
		k.syncPlaintextFilter(p, mayDelete),
		k.enableForwarding(p, f.links),
		k.syncLocalLink(slices.Concat(n.cfg.Local, p.listProbeAddresses()), mayDelete),
		k.syncMasquerade(p.podCIDRs, mayDelete),
		k.syncOverlayFilter(p, f.peers, mayDelete),
		k.syncSenderFilter(p, mayDelete),
		k.restorePodRoutes(),
		k.setConntrackTimeouts(),
		k.raiseConntrackLimit(),
	}
	vxlan, vxlanErr := k.syncOverlay(p, mayDelete)
	wireGuard, wireGuardErr := n.wireGuard.syncDevice(k, p, mayDelete)
	errs = append(errs, vxlanErr, wireGuardErr, k.syncRoutes(p, cmp.Or(vxlan, wireGuard), mayDelete))
	n.prober.setPaths(p.paths, f.links)
	n.log.DebugContext(ctx, "pod network reconciled", "routes", len(p.routes), "tunnels", len(p.tunnels), "mayDelete", mayDelete)
	return errors.Join(errs...)
}

// gatherFactsLocked reads what a plan is made from, and reports a new MTU. That of a
// link that is down stays as it was.
func (n *Network) gatherFactsLocked(k *kernel) (f facts, err error) {
	f = facts{
		name: n.cfg.Peer, peers: n.cfg.Peers.Peers(), own: n.cfg.Addresses, overlay: n.cfg.Overlay, cluster: n.cfg.ClusterCIDRs,
		measured: n.prober.listStates(),
	}
	if f.links, err = k.listUnderlay(); err != nil {
		return f, err
	}
	if i := slices.IndexFunc(f.peers, func(p Peer) bool { return p.Name == f.name }); i >= 0 && len(f.own) == 0 {
		f.own = f.peers[i].Addresses
	}
	if mtu := findLinkMTU(f.links, listUsedAddresses(f)); mtu != 0 && mtu != n.linkMTU {
		n.linkMTU = mtu
		n.cfg.ReportMTU(mtu)
	}
	f.mtu = cmp.Or(n.linkMTU, ethernetMTU)
	f.routed, err = k.listRouted()
	return f, err
}

// Clean removes all that is Skein's from the kernel, with the links of pods.
func (n *Network) Clean(context.Context) error {
	k, err := openKernel(n.cfg)
	if err != nil {
		return err
	}
	defer k.close()
	return errors.Join(
		k.dropRoutes(),
		k.dropLinks(),
		k.dropTables(),
	)
}

// setSysctl sets a kernel parameter of the network namespace.
func setSysctl(netns, name, value string) error {
	err := ns.Do(netns, func() error { return writeSysctl(name, value) })
	if err != nil {
		return fmt.Errorf("set %s: %w", name, err)
	}
	return nil
}
