// Package firewall lets the cluster's traffic through the firewall of the machine.
//
// In netfilter an accept in one table does not undo a drop in another. So Skein marks the packets
// that the cluster needs in a table of its own, and adds one rule that accepts marked packets to
// every chain that drops by default, whether nftables, iptables, ufw or Docker made it. firewalld
// is configured through its D-Bus interface instead, because it may own its table.
//
// Its invariant: it changes or removes no rule of another program, and writes nothing to disk.
package firewall

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"net/netip"
	"reflect"
	"slices"
	"sync"
	"time"

	"skein.dev/skein/api/sleep"
	"skein.dev/skein/internal/lib/backoff"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/ns"
)

const (
	// debounce collects the many transactions in which a firewall starts.
	debounce = 100 * time.Millisecond
	// checkEvery is the interval for what sends no events: legacy iptables, and Config.Cluster.
	checkEvery = 10 * time.Second
)

// Config configures a Keeper.
type Config struct {
	// Addresses are those by which the cluster knows this machine.
	Addresses []netip.Addr
	// Pods and Services are the cluster's ranges.
	Pods, Services []netip.Prefix
	// DNS are the addresses of the cluster DNS, and DNSClients the outside clients that it answers.
	DNS        []netip.Addr
	DNSClients []netip.Prefix
	// Ports are Skein's own. They are opened to members and pods only.
	Ports []lb.Port
	// Cluster returns what changes at run time. Call [Keeper.Wake] to have a change noticed at once.
	// It is required.
	Cluster func() Cluster
	// Untranslated says that connections from outside reach Services without DNAT, as they do with
	// IPVS and the userspace proxy. Listens says that the proxy has sockets on the machine for them.
	Untranslated, Listens bool
	// Disabled makes the Keeper remove its rules and only report which firewall it finds.
	Disabled bool
	// Report is called when the firewall or the result of configuring it has changed. It may be nil.
	Report func(Status)
	// NetNS is the path of the network namespace; default: the process's own.
	NetNS string
	// Log may be nil.
	Log *slog.Logger
}

// Cluster is the part of the configuration that changes at run time.
type Cluster struct {
	// Members are the addresses of the cluster's machines.
	Members []netip.Addr
	// Public are the ports on which this machine serves everybody, such as those of Ingresses.
	Public []lb.Port
	// OtherCNI says that another network plugin connects the pods, so their links have unknown names.
	OtherCNI bool
}

// Status describes the firewall of a machine.
type Status struct {
	Firewall Firewall
	// Err says why the cluster's traffic may not pass.
	Err error
}

// Keeper keeps the firewall open for the cluster. Its methods are safe for concurrent use.
type Keeper struct {
	cfg      Config
	wake     chan struct{} // capacity 1
	declared declared

	mu      sync.Mutex // held during a sync; guards the fields below
	written *needs     // what the table of marks has; nil: unknown
	// stamp is a comment in those tables. It tells them from a copy that was saved and loaded again.
	stamp string
}

// New returns a Keeper. It does not touch the kernel.
func New(c Config) *Keeper {
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	if c.Report == nil {
		c.Report = func(Status) {}
	}
	return &Keeper{cfg: c, wake: make(chan struct{}, 1)}
}

// Wake makes Run look at Config.Cluster again. It does not block.
func (k *Keeper) Wake() {
	select {
	case k.wake <- struct{}{}:
	default:
	}
}

// Run keeps the firewall configured until ctx ends. The rules stay afterwards, as the pods do.
func (k *Keeper) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel()
	changed, err := watchRules(ctx, k.cfg.NetNS, &watching)
	if err != nil {
		return err
	}
	tick := time.NewTicker(checkEvery)
	defer tick.Stop()
	var (
		last   Status
		synced needs
		retry  <-chan time.Time
	)
	pause := backoff.New(time.Second, time.Minute)
	for stale, first := true, true; ; first = false {
		if want := k.gatherNeeds(); stale || last.Firewall.Found() && !reflect.DeepEqual(want, synced) {
			now := k.syncFirewall(ctx, want)
			if ctx.Err() != nil {
				return nil
			}
			if first || !now.equal(last) {
				k.reportStatus(ctx, now)
			}
			last, synced, retry = now, want, nil
			if now.Err == nil {
				pause.Reset()
			} else {
				retry = time.After(pause.Next())
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-k.wake:
			stale = false
		case <-tick.C:
			stale = hasLegacyTables(k.cfg.NetNS)
		case <-retry:
			stale = true
		case <-changed:
			stale = true
		}
		if sleep.For(ctx, debounce) != nil {
			return nil
		}
	}
}

func (s Status) equal(o Status) bool {
	return s.Firewall == o.Firewall && (s.Err == nil) == (o.Err == nil) && (s.Err == nil || s.Err.Error() == o.Err.Error())
}

func (k *Keeper) reportStatus(ctx context.Context, s Status) {
	switch {
	case s.Err != nil:
		k.cfg.Log.WarnContext(ctx, "cannot configure the firewall", "firewall", s.Firewall.Name, "err", s.Err)
	case s.Firewall.Found():
		k.cfg.Log.InfoContext(ctx, "found a firewall", "firewall", s.Firewall.Name, "managed", !k.cfg.Disabled)
	}
	k.cfg.Report(s)
}

// Sync configures the firewall once.
func (k *Keeper) Sync(ctx context.Context) Status { return k.syncFirewall(ctx, k.gatherNeeds()) }

func (k *Keeper) syncFirewall(ctx context.Context, want needs) (s Status) {
	k.mu.Lock()
	defer k.mu.Unlock()
	s.Err = ns.Do(k.cfg.NetNS, func() error {
		found, err := readRuleset(ctx)
		s.Firewall = found.describeFirewall()
		if k.cfg.Disabled {
			return errors.Join(err, k.removeLocked(ctx, found))
		}
		return errors.Join(err, k.openLocked(ctx, found, want))
	})
	return s
}

// openLocked writes the marks before anything that relies on them.
func (k *Keeper) openLocked(ctx context.Context, found ruleset, want needs) error {
	if !found.firewalld && !slices.ContainsFunc(found.hooks, func(h hook) bool { return h.closed || len(h.ours) > 0 }) {
		if found.incomplete {
			return nil
		}
		return k.removeLocked(ctx, found)
	}
	if found.noNftables {
		return errors.New("the kernel has no nftables, which Skein needs to configure a firewall")
	}
	var zones *firewalld
	var errs []error
	if want.guarded = found.firewalld; found.firewalld {
		var err error
		if zones, err = openFirewalld(ctx); err == nil {
			defer zones.close()
			want.podPorts, err = zones.listOpenPorts(ctx)
		}
		errs = append(errs, err)
	}
	if !slices.Equal(found.stamps, slices.Repeat([]string{k.stamp}, len(listFamilies()))) || k.written == nil || !reflect.DeepEqual(want, *k.written) {
		k.written, k.stamp = nil, rand.Text()
		if err := writeMarks(k.cfg, want, k.stamp); err != nil {
			return errors.Join(append(errs, err)...)
		}
		k.written = &want
	}
	for _, h := range found.hooks {
		if h.closed && len(h.ours) == 0 {
			errs = append(errs, h.insertRule(ctx))
		}
	}
	if zones != nil {
		errs = append(errs, zones.openZones(ctx, k.cfg, want))
	}
	return errors.Join(errs...)
}

// Clean removes all that a Keeper with the same Config.Pods has added.
func (k *Keeper) Clean(ctx context.Context) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return ns.Do(k.cfg.NetNS, func() error {
		found, err := readRuleset(ctx)
		return errors.Join(err, k.removeLocked(ctx, found))
	})
}

// removeLocked removes the marks last, and only if all else is gone: they narrow what firewalld accepts.
func (k *Keeper) removeLocked(ctx context.Context, found ruleset) error {
	var errs []error
	for _, h := range found.hooks {
		errs = append(errs, h.deleteRules(ctx))
	}
	if found.markTables == 0 {
		return errors.Join(errs...)
	}
	if found.firewalld {
		errs = append(errs, cleanFirewalld(ctx, k.cfg.Pods))
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	k.written = nil
	return deleteMarks()
}
