// Package nft programs services into the kernel with nftables, over netlink and
// without the nft program.
//
// A service costs one element of a verdict map and one element for each
// backend. The verdict jumps to a chain that all services with as many backends
// share. It takes a random number, looks up the backend by front and number, and
// translates the destination. So the cost of a packet does not grow with the
// number of services or backends, and a change costs only what changed. Linux
// 5.13 is enough (Debian 12 has 6.1).
//
// Its invariant: after each transaction every front is either unchanged or has
// its new state, and a packet that is processed meanwhile still finds a backend.
package nft

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"skein.dev/skein/network/flow"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/ns"
)

// maxServices and maxBackends bound one transaction, which is one message to the
// kernel and must fit the socket's buffer. Few large transactions are better
// than many small ones, because for each the kernel checks all chains of the
// table.
const maxServices, maxBackends = 1000, 8000

// maxFailures bounds the failed transactions of one change. Finding one bad
// service among a thousand takes ten.
const maxFailures = 64

// bufferSize is enough for such a transaction, and for the largest filter. The kernel replies to
// each part, and counts a kilobyte and more for each reply. Neither is taken before it is needed.
const bufferSize, replyBufferSize = 16 << 20, 64 << 20

// Config says which network namespace to use and what no service may take. Its
// zero value is the process's own namespace.
type Config struct {
	// NetNS is the path of the network namespace.
	NetNS string
	// Own are addresses of the machine that no front may take, not even a node
	// port: those of the cluster's DNS.
	Own []netip.Addr
	// Ports are the mesh's own. No front may take them at any address of the
	// machine.
	Ports []lb.Port
	// Pods are the ranges of the cluster's pods.
	Pods []netip.Prefix
	// HandOver chooses the services whose backend IPVS draws; nil: none. All else about them is
	// still decided here. They must have an address and Backends, and no Inside.
	HandOver func(lb.Service) bool
}

// Table is Skein's pair of nftables tables, IPv4 and IPv6. Its methods are
// safe for concurrent use.
type Table struct {
	cfg Config

	mu       sync.Mutex // guards the fields below
	prepared bool       // the base rules exist and written is what the kernel has
	// written has the services that are in the kernel. Of those found at the
	// start only front and backends are known.
	written map[lb.Front]writtenService
	// backendUses counts the fronts that lead to an address.
	backendUses map[netip.Addr]int
	// chains has the names of the existing ones, by whether they are IPv4's.
	chains map[bool]map[string]bool
	// conn stays open between changes: closing it waits until the kernel has freed what they
	// replaced, ten times as long as one takes.
	conn      *nftables.Conn
	closeConn func()
}

// writtenService is a service in the kernel; adopted if it was found there.
type writtenService struct {
	lb.Service
	adopted    bool
	handedOver bool // by Config.HandOver
}

// mappedBackends returns the Backends that are in the kernel's map.
func (s writtenService) mappedBackends() []netip.AddrPort {
	if s.handedOver {
		return nil
	}
	return s.Backends
}

// planService returns how a service is to be written.
func (t *Table) planService(s lb.Service) writtenService {
	old, next := t.written[s.Front], writtenService{Service: s, handedOver: t.cfg.HandOver != nil && t.cfg.HandOver(s)}
	next.Backends, next.Inside = keepNumbers(old.Backends, s.Backends), keepNumbers(old.Inside, s.Inside)
	return next
}

// New returns a Table; it does not touch the kernel.
func New(c Config) (*Table, error) {
	return &Table{cfg: c}, nil
}

// openConn returns a connection to the network namespace at the path, and the function that
// closes it.
func openConn(netns string) (*nftables.Conn, func(), error) {
	h, err := ns.Open(netns)
	if err != nil {
		return nil, nil, err
	}
	opts := []nftables.ConnOption{nftables.AsLasting(), nftables.WithSockOptions(func(c *netlink.Conn) error {
		return errors.Join(c.SetReadBuffer(replyBufferSize), c.SetWriteBuffer(bufferSize))
	})}
	if h.IsOpen() {
		defer h.Close()
		opts = append(opts, nftables.WithNetNSFd(int(h)))
	}
	c, err := nftables.New(opts...)
	if err != nil {
		return nil, nil, fmt.Errorf("open nftables: %w", err)
	}
	return c, func() { _ = c.CloseLasting() }, nil
}

// Fronts returns the fronts that are in the kernel.
func (t *Table) Fronts(context.Context) ([]lb.Front, error) {
	c, done, err := openConn(t.cfg.NetNS)
	if err != nil {
		return nil, err
	}
	defer done()
	return listFronts(c)
}

func listFronts(c *nftables.Conn) ([]lb.Front, error) {
	var out []lb.Front
	for _, f := range bothFamilies() {
		exists, err := f.tableExists(c)
		if err != nil {
			return nil, err
		}
		if !exists {
			continue
		}
		for _, node := range []bool{false, true} {
			set := f.serviceMap()
			if node {
				set = f.nodePortMap()
			}
			es, err := c.GetSetElements(set)
			if err != nil {
				return nil, fmt.Errorf("list map %s: %w", set.Name, err)
			}
			for _, e := range es {
				if fr, ok := f.parseFront(e.Key, node); ok {
					out = append(out, fr)
				}
			}
		}
	}
	return out, nil
}

func (f family) tableExists(c *nftables.Conn) (bool, error) {
	ts, err := c.ListTablesOfFamily(f.table.Family)
	if err != nil {
		return false, fmt.Errorf("list nftables tables: %w", err)
	}
	for _, t := range ts {
		if t.Name == f.table.Name {
			return true, nil
		}
	}
	return false, nil
}

// Forget makes the next Apply read the kernel's state again, because another
// program may have changed it.
func (t *Table) Forget() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.prepared, t.written = false, nil
}

// Apply writes a change, in transactions of bounded size. Services that the
// kernel refuses are left out and returned in an *lb.RefusedError. After any
// other error the rest is unchanged, and the same change may be applied again.
// It is such an error, once, if fronts that were written have gone since the last
// Forget: the caller is to write all again.
func (t *Table) Apply(ctx context.Context, ch lb.Change) error {
	var refused []lb.Refused
	ch.Set, refused = ch.Sift()
	t.mu.Lock()
	defer t.mu.Unlock()
	failures := maxFailures
	for len(ch.Set) > 0 || len(ch.Remove) > 0 {
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("write services: %w", err)
		}
		var part lb.Change
		part, ch = splitChange(ch)
		bad, err := t.writeLocked(part, &failures)
		if err != nil {
			return err
		}
		refused = append(refused, bad...)
	}
	return lb.Refusal(refused)
}

// writeLocked writes part in one transaction, which the kernel accepts as a
// whole or not at all. If it does not, part is split in two again and again
// until the refused services are found, or *failures is used up.
func (t *Table) writeLocked(part lb.Change, failures *int) ([]lb.Refused, error) {
	if err := t.prepareTablesLocked(); err != nil {
		return nil, err
	}
	c := t.conn
	err := t.commitChangeLocked(c, part)
	if err == nil {
		if err = t.recordWrittenLocked(c, part); err != nil {
			t.prepared = false
		}
		return nil, err
	}
	t.prepared = false // written may be wrong
	if *failures--; *failures < 0 || len(part.Set) == 0 {
		return nil, err
	}
	first, second := lb.Change{Remove: part.Remove}, lb.Change{Set: part.Set}
	if len(part.Remove) == 0 {
		if len(part.Set) == 1 {
			// The service is not to blame if the tables were gone.
			return []lb.Refused{{Service: part.Set[0], Err: err}}, t.prepareTablesLocked()
		}
		half := len(part.Set) / 2
		first, second = lb.Change{Set: part.Set[:half]}, lb.Change{Set: part.Set[half:]}
	}
	bad, err := t.writeLocked(first, failures)
	if err != nil {
		return nil, err
	}
	more, err := t.writeLocked(second, failures)
	return append(bad, more...), err
}

// reconnectLocked opens conn anew: a failed change may have left replies unread in it.
func (t *Table) reconnectLocked() (err error) {
	t.disconnectLocked()
	t.conn, t.closeConn, err = openConn(t.cfg.NetNS)
	return err
}

func (t *Table) disconnectLocked() {
	if t.conn != nil {
		t.closeConn()
	}
	t.conn = nil
}

// splitChange splits off a first part of bounded size.
func splitChange(ch lb.Change) (part, rest lb.Change) {
	j := min(len(ch.Remove), maxServices)
	i, backends := 0, 0
	for ; i < len(ch.Set) && i+j < maxServices; i++ {
		// A single service may exceed the bound.
		if backends += len(ch.Set[i].Backends) + len(ch.Set[i].Inside); backends > maxBackends && i+j > 0 {
			break
		}
	}
	return lb.Change{Set: ch.Set[:i], Remove: ch.Remove[:j]}, lb.Change{Set: ch.Set[i:], Remove: ch.Remove[j:]}
}

// errFrontsLost tells the caller of Apply what Watch cannot, because the tables exist again.
var errFrontsLost = errors.New("another program has removed services from nftables")

// prepareTablesLocked writes the base rules and reads what else is in the tables.
func (t *Table) prepareTablesLocked() error {
	if t.prepared {
		return nil
	}
	if err := t.reconnectLocked(); err != nil {
		return err
	}
	idleIPv6 := false
	err := t.writeBases(t.conn, idleIPv6)
	if errors.Is(err, unix.ENOENT) && t.cfg.isIPv4Only() { // a module is missing; some kernels of WSL2 lack nft_fib_ipv6
		if idleIPv6, err = true, t.reconnectLocked(); err == nil {
			err = t.writeBases(t.conn, idleIPv6)
		}
	}
	c, before := t.conn, t.written
	if errors.Is(err, unix.EEXIST) { // the maps of another version have other types
		if err = deleteTables(c); err == nil {
			err = t.writeBases(c, idleIPv6)
		}
	}
	if err != nil {
		return err
	}
	found, err := listFronts(c)
	if err != nil {
		return err
	}
	t.written = make(map[lb.Front]writtenService, len(found))
	t.backendUses = map[netip.Addr]int{}
	for _, fr := range found {
		t.written[fr] = writtenService{Service: lb.Service{Front: fr}, adopted: true}
	}
	for fr := range before {
		if _, ok := t.written[fr]; !ok {
			return errFrontsLost
		}
	}
	for _, f := range bothFamilies() {
		if err := t.adoptBackendsLocked(c, f); err != nil {
			return err
		}
	}
	// Add all addresses: it is not known which of them the set has.
	tx := &transaction{c: c, useChanges: t.backendUses}
	if err := tx.updateHairpins(nil); err != nil {
		return err
	}
	if err := c.Flush(); err != nil {
		return fmt.Errorf("write backend addresses: %w", err)
	}
	t.chains = map[bool]map[string]bool{true: {}, false: {}}
	for _, f := range bothFamilies() {
		if err := f.deleteUnusedChains(c); err != nil {
			return err
		}
	}
	t.prepared = true
	return nil
}

func (c Config) isIPv4Only() bool {
	return len(c.Pods) > 0 && !slices.ContainsFunc(c.Pods, func(p netip.Prefix) bool { return p.Addr().Is6() })
}

// writeBases writes what does not depend on services. With idleIPv6 that family gets its sets and no rules.
func (t *Table) writeBases(c *nftables.Conn, idleIPv6 bool) error {
	for _, f := range bothFamilies() {
		if err := f.writeSets(c, t.cfg); err != nil {
			return err
		}
		if f.isIPv4() || !idleIPv6 {
			f.writeBaseChains(c, t.cfg)
		}
	}
	if err := c.Flush(); err != nil {
		return fmt.Errorf("write nftables table %s: %w", tableName, err)
	}
	return nil
}

// deleteTables deletes the tables that exist.
func deleteTables(c *nftables.Conn) error {
	for _, f := range bothFamilies() {
		exists, err := f.tableExists(c)
		if err != nil {
			return err
		}
		if exists {
			c.DelTable(f.table)
		}
	}
	if err := c.Flush(); err != nil {
		return fmt.Errorf("delete nftables tables: %w", err)
	}
	return nil
}

// adoptBackendsLocked reads the backends of the fronts found in the kernel and deletes
// backends that belong to none.
func (t *Table) adoptBackendsLocked(c *nftables.Conn, f family) error {
	es, err := c.GetSetElements(f.backendMap())
	if err != nil {
		return fmt.Errorf("list map %s: %w", backendsMap, err)
	}
	numbered := map[lb.Front]map[uint32]netip.AddrPort{}
	var orphans []nftables.SetElement
	for _, e := range es {
		at, ok := f.parseBackend(e.Val)
		if len(e.Key) != f.frontKeySize()+4 || !ok {
			continue
		}
		fr, _ := f.parseFront(e.Key[:f.frontKeySize()], false)
		if _, ok := t.written[fr]; !ok {
			orphans = append(orphans, nftables.SetElement{Key: e.Key})
			continue
		}
		if numbered[fr] == nil {
			numbered[fr] = map[uint32]netip.AddrPort{}
		}
		numbered[fr][binaryutil.NativeEndian.Uint32(e.Key[f.frontKeySize():])] = at
	}
	for fr, all := range numbered {
		k := t.written[fr]
		k.Backends, k.Inside = consecutiveBackends(all, 0), consecutiveBackends(all, firstInside)
		for _, at := range slices.Concat(k.Backends, k.Inside) {
			t.backendUses[at.Addr()]++
		}
		t.written[fr] = k
	}
	for _, part := range chunkElements(orphans) {
		if err := c.SetDeleteElements(f.backendMap(), part); err != nil {
			return fmt.Errorf("delete left-over backends: %w", err)
		}
	}
	return nil
}

// consecutiveBackends returns the backends with consecutive numbers from first on.
func consecutiveBackends(numbered map[uint32]netip.AddrPort, first uint32) (out []netip.AddrPort) {
	for at, ok := numbered[first]; ok; at, ok = numbered[first+uint32(len(out))] {
		out = append(out, at)
	}
	return out
}

// familyFor returns the family of the front's address.
func familyFor(fr lb.Front) family {
	fs := bothFamilies()
	if fr.Addr.Is4() {
		return fs[0]
	}
	return fs[1]
}

// commitChangeLocked writes a change in one transaction.
func (t *Table) commitChangeLocked(c *nftables.Conn, ch lb.Change) error {
	tx := &transaction{c: c, pods: t.cfg.Pods, writtenChains: t.chains, useChanges: map[netip.Addr]int{}}
	for _, fr := range ch.Remove {
		if old, ok := t.written[fr]; ok {
			tx.removeFront(familyFor(fr), old)
		}
	}
	for _, s := range ch.Set {
		old, ok := t.written[s.Front]
		tx.setService(familyFor(s.Front), t.planService(s), old, ok)
	}
	if err := errors.Join(tx.writeElements(), tx.updateHairpins(t.backendUses)); err != nil {
		return err
	}
	if err := c.Flush(); err != nil {
		return fmt.Errorf("write services: %w", err)
	}
	for a, n := range tx.useChanges {
		if t.backendUses[a] += n; t.backendUses[a] <= 0 {
			delete(t.backendUses, a)
		}
	}
	return nil
}

// recordWrittenLocked updates written, and ends the affinity of clients to backends that
// were removed.
func (t *Table) recordWrittenLocked(c *nftables.Conn, ch lb.Change) error {
	live := map[bool]map[lb.Front]map[string]bool{true: {}, false: {}}
	look := func(fr lb.Front, backends []netip.AddrPort) {
		is4 := fr.Addr.Is4()
		live[is4][fr] = map[string]bool{}
		for _, b := range backends {
			live[is4][fr][string(backendValue(b))] = true
		}
	}
	for _, fr := range ch.Remove {
		if old := t.written[fr]; old.adopted || old.Affinity > 0 {
			look(fr, nil)
		}
		delete(t.written, fr)
	}
	for _, s := range ch.Set {
		if old := t.written[s.Front]; s.Affinity > 0 || old.Affinity > 0 || old.adopted {
			look(s.Front, slices.Concat(s.Backends, s.Inside))
		}
		t.written[s.Front] = t.planService(s)
	}
	var errs []error
	for _, f := range bothFamilies() {
		if fronts := live[f.isIPv4()]; len(fronts) > 0 {
			errs = append(errs, f.forgetClients(c, fronts))
		}
	}
	return errors.Join(errs...)
}

// Reap deletes the stale flows to these services; see [flow.Reap].
func (t *Table) Reap(_ context.Context, services []lb.Service) error {
	return flow.Reap(t.cfg.NetNS, services)
}

// Clean removes the tables.
func (t *Table) Clean(context.Context) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	c, done, err := openConn(t.cfg.NetNS)
	if err != nil {
		return err
	}
	defer done()
	t.prepared, t.written = false, nil
	t.disconnectLocked()
	return deleteTables(c)
}
