// Package announce has each address of a pool, and the virtual address of the API, answered for by
// one peer, in whose network clients and routers then find it. Any peer takes the traffic: package
// proxy sees to that. With externalTrafficPolicy Local it relays it to the machines with pods.
//
// Its invariant: it answers only while package owner allows it. While there is no such address, it
// waits for one and does nothing else.
package announce

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/labels"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/addresspool"
	"skein.dev/skein/api/component"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/api/store"
	"skein.dev/skein/network/neighbor"
	"skein.dev/skein/network/nft"
	"skein.dev/skein/proxy/owner"
)

// Store is the part of [store.Store] that has the records of owners.
type Store interface {
	Propose(ctx context.Context, t store.Txn) (store.Result, error)
	Local() store.View
	Current(ctx context.Context) (store.View, error)
	Watch(prefix string, exact bool, rev store.Revision) (store.Watch, error)
}

// Config configures an Announcer. Kit, Store and View are required.
type Config struct {
	Kit   component.Kit
	Store Store
	View  member.View
	// Own are the machine's addresses in the cluster.
	Own []netip.Addr
	// Contacts returns when the store last heard from the peers that it should hear from, and
	// whether this peer is its leader. Without it the addresses of a lost peer move only when its
	// Node is not Ready.
	Contacts func() (map[member.Name]member.Contact, bool)
	// Dial connects to a peer that is overdue. Default: that of a net.Dialer.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
}

// Announcer answers for the addresses that are this peer's. On a peer without a Node it answers for
// none, and only finds silent peers.
type Announcer struct {
	cfg      Config
	log      *slog.Logger
	services corelisters.ServiceLister
	nodes    corelisters.NodeLister
	slices   cache.Indexer
	pools    cache.Indexer
	synced   []cache.InformerSynced
	changed  chan struct{} // holds at most one
	active   atomic.Bool   // there are addresses, or records of owners

	mu      sync.Mutex // guards the field below
	machine *owner.Machine
}

// New registers with the Kit's informers; it starts nothing.
func New(c Config) (*Announcer, error) {
	if c.Kit.Informers == nil || c.Store == nil || c.View == nil {
		return nil, errors.New("announce: Kit.Informers, Store and View are needed")
	}
	if c.Dial == nil {
		c.Dial = (&net.Dialer{}).DialContext
	}
	core, endpoints, pools := c.Kit.Informers.Core().V1(), c.Kit.Informers.Discovery().V1().EndpointSlices().Informer(), addresspool.Informer(c.Kit.Informers)
	if err := component.IndexSlices(endpoints); err != nil {
		return nil, err
	}
	a := &Announcer{
		cfg: c, log: c.Kit.Log, services: core.Services().Lister(), nodes: core.Nodes().Lister(), slices: endpoints.GetIndexer(),
		pools: pools.GetIndexer(), changed: make(chan struct{}, 1), machine: owner.New(c.Kit.Peer),
	}
	wakeIfActive := func(any) {
		if a.active.Load() {
			a.Wake()
		}
	}
	for _, in := range []struct {
		informer cache.SharedIndexInformer
		wake     func(any)
	}{{pools, func(any) { a.Wake() }}, {core.Services().Informer(), wakeIfActive}, {core.Nodes().Informer(), wakeIfActive}, {endpoints, wakeIfActive}} {
		reg, err := in.informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
			AddFunc: in.wake, UpdateFunc: func(_, now any) { in.wake(now) }, DeleteFunc: in.wake,
		})
		if err != nil {
			return nil, fmt.Errorf("watch services and pools: %w", err)
		}
		a.synced = append(a.synced, reg.HasSynced)
	}
	return a, nil
}

// Wake makes the announcer look at the store again: the setting [setting.VIP] has changed.
func (a *Announcer) Wake() {
	select {
	case a.changed <- struct{}{}:
	default:
	}
}

// Run answers for addresses until ctx ends, and then gives them back.
func (a *Announcer) Run(ctx context.Context) error {
	if err := nft.WriteRelays("", nil); err != nil { // as without nftables
		a.log.DebugContext(ctx, "cannot remove the relays left by a killed daemon", "err", err)
	}
	if !cache.WaitForCacheSync(ctx.Done(), a.synced...) {
		return nil
	}
	for {
		a.active.Store(true) // before looking: what changes later wakes
		if a.isNeeded() {
			if err := a.answerForAddresses(ctx); err != nil && ctx.Err() == nil && !errors.Is(err, store.ErrCompacted) {
				return err
			}
		} else {
			a.active.Store(false)
			select {
			case <-ctx.Done():
			case <-a.changed:
			}
		}
		if ctx.Err() != nil {
			return nil //nolint:nilerr // that is how it ends
		}
	}
}

// isNeeded reports whether there are addresses to answer for, or owners of former ones; or whether this
// peer is on record as silent, which nobody else takes back.
func (a *Announcer) isNeeded() bool {
	view := a.cfg.Store.Local()
	return len(a.pools.ListKeys()) > 0 || setting.FindVIP(view).IsValid() || len(readRecords(view)) > 0 ||
		view.Get(silentKeys+string(a.cfg.Kit.Peer)) != nil
}

// Times of the loop.
const (
	soon        = 50 * time.Millisecond  // while something is about to begin
	lookEvery   = 500 * time.Millisecond // while this peer has addresses
	repeatEvery = time.Minute            // of announcements, and of the look at the interfaces
)

// answerForAddresses has this peer answer for what is its own until ctx ends or no address is left.
func (a *Announcer) answerForAddresses(ctx context.Context) error {
	w, err := a.cfg.Store.Watch(OwnerKeys, false, a.cfg.Store.Local().Revision())
	if err != nil {
		return fmt.Errorf("watch the owners of addresses: %w", err)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var work sync.WaitGroup
	defer work.Wait()
	defer w.Close()
	defer cancel(nil)
	work.Go(func() {
		for {
			if _, _, err := w.Next(ctx, true); err != nil {
				cancel(err)
				return
			}
			a.Wake()
		}
	})
	work.Go(func() { a.keepLeases(ctx) })
	if a.cfg.Contacts != nil {
		work.Go(func() { a.findSilentPeers(ctx) })
	}
	h := &herald{responder: neighbor.New(neighbor.Config{MayAnswer: a.mayAnswer, Own: a.cfg.Own, Log: a.log}), log: a.log, tell: a.tellUsers}
	defer h.responder.Close()
	relays := &relayWriter{log: a.log, wake: a.Wake}
	defer func() {
		a.giveBack(ctx)
		relays.waitForSuccessors(ctx, nil)
		relays.replace(ctx, nil)
	}()
	for a.isNeeded() {
		members := a.cfg.View.Changed()
		a.changeOwners(ctx)
		held := a.listHeld()
		relays.waitForSuccessors(ctx, held)
		h.listenForHeld(ctx, held)
		relays.replace(ctx, a.planRelays(held, h.responder)) // before packets come: this machine's pods would reset others' connections
		wait := h.announceHeld(ctx, held, a.mayAnswer)
		if len(held) == 0 {
			wait = repeatEvery
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-a.changed:
		case <-members:
		case <-time.After(wait):
		}
	}
	return nil
}

func (a *Announcer) mayAnswer(addr netip.Addr) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.machine.MayAnswer(addr, time.Now())
}

func (a *Announcer) listHeld() []netip.Addr {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.machine.Held()
}

// readCluster returns what the choice of owners depends on.
func (a *Announcer) readCluster(view store.View) (owner.Cluster, error) {
	services, err := a.services.List(labels.Everything())
	if err != nil {
		return owner.Cluster{}, fmt.Errorf("list services: %w", err)
	}
	nodes, err := a.nodes.List(labels.Everything())
	if err != nil {
		return owner.Cluster{}, fmt.Errorf("list nodes: %w", err)
	}
	vip := setting.FindVIP(view)
	silent, back := readSilent(view)
	return owner.Cluster{
		Silent: silent, Back: back, VIP: vip, VIPOwner: FindOwner(view, vip),
		Pools: addresspool.List(a.pools), Services: services, Nodes: nodes, Peers: a.cfg.View.Peers(),
		Slices: func(svc *corev1.Service) []*discoveryv1.EndpointSlice {
			all, _ := component.Slices(a.slices, svc.Namespace+"/"+svc.Name) // the index is there
			return all
		},
	}, nil
}

// tellUsers records an event for each Service that has the address.
func (a *Announcer) tellUsers(addr netip.Addr) {
	all, err := a.services.List(labels.Everything())
	if err != nil {
		return // an informer's lister does not fail
	}
	for _, svc := range all {
		if slices.Contains(addresspool.Addresses(svc), addr) {
			a.cfg.Kit.Recorder.Eventf(svc, nil, corev1.EventTypeNormal, "AddressAnnounced", "Announce", "%s announces %s on its network", a.cfg.Kit.Peer, addr)
		}
	}
}
