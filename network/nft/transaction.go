package nft

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"

	"skein.dev/skein/network/lb"
)

// transaction collects the messages of one change.
type transaction struct {
	c             *nftables.Conn
	pods          []netip.Prefix
	writtenChains map[bool]map[string]bool // as Table.chains
	useChanges    map[netip.Addr]int       // to add to Table.backendUses
	ipv4, ipv6    mapChanges
}

// mapChanges are those of one table. They are sent together: the kernel acknowledges each message,
// and to read that costs more than its elements do.
type mapChanges struct{ backends, services, nodePorts elementChanges }

// elementChanges are the elements to delete from a map, and those to add after that.
type elementChanges struct{ del, add []nftables.SetElement }

func (tx *transaction) changesOf(f family) *mapChanges {
	if f.isIPv4() {
		return &tx.ipv4
	}
	return &tx.ipv6
}

// dispatchChanges returns the changes of the verdict map that has the front.
func (tx *transaction) dispatchChanges(f family, fr lb.Front) *elementChanges {
	if fr.Addr.IsUnspecified() {
		return &tx.changesOf(f).nodePorts
	}
	return &tx.changesOf(f).services
}

// writeElements makes the messages for the collected changes of the maps.
func (tx *transaction) writeElements() error {
	for _, f := range bothFamilies() {
		all := tx.changesOf(f)
		for _, one := range []struct {
			elementChanges
			set *nftables.Set
		}{{all.backends, f.backendMap()}, {all.services, f.serviceMap()}, {all.nodePorts, f.nodePortMap()}} {
			for part := range slices.Chunk(one.del, maxElements) {
				if err := tx.c.SetDeleteElements(one.set, part); err != nil {
					return fmt.Errorf("delete from map %s: %w", one.set.Name, err)
				}
			}
			for part := range slices.Chunk(one.add, maxVerdicts) {
				if err := tx.c.SetAddElements(one.set, part); err != nil {
					return fmt.Errorf("add to map %s: %w", one.set.Name, err)
				}
			}
		}
	}
	return nil
}

// removeFront deletes a front with its backends.
func (tx *transaction) removeFront(f family, old writtenService) {
	fronts := tx.dispatchChanges(f, old.Front)
	fronts.del = append(fronts.del, nftables.SetElement{Key: frontKey(old.Front)})
	tx.updateBackends(f, old, writtenService{Service: lb.Service{Front: old.Front}})
}

// updateBackends replaces the front's backends.
func (tx *transaction) updateBackends(f family, old, next writtenService) {
	tx.countBackendUses(slices.Concat(old.Backends, old.Inside), -1)
	tx.countBackendUses(slices.Concat(next.Backends, next.Inside), 1)
	backends := &tx.changesOf(f).backends
	backends.replaceBackends(next.Front, 0, old.mappedBackends(), next.mappedBackends())
	backends.replaceBackends(next.Front, firstInside, old.Inside, next.Inside)
}

func (tx *transaction) countBackendUses(backends []netip.AddrPort, by int) {
	for _, b := range backends {
		tx.useChanges[b.Addr()] += by
	}
}

// setService writes a service over its former state.
func (tx *transaction) setService(f family, s, old writtenService, existed bool) {
	tx.updateBackends(f, old, s)
	before, _ := f.planChains(old, tx.pods)
	after, chains := f.planChains(s, tx.pods)
	for _, ch := range chains {
		if !tx.writtenChains[f.isIPv4()][ch.name] {
			tx.writtenChains[f.isIPv4()][ch.name] = true
			tx.writeChain(f, ch)
		}
	}
	if existed && !old.adopted && *before == *after {
		return
	}
	fronts := tx.dispatchChanges(f, s.Front)
	if existed {
		fronts.del = append(fronts.del, nftables.SetElement{Key: frontKey(s.Front)})
	}
	fronts.add = append(fronts.add, nftables.SetElement{Key: frontKey(s.Front), VerdictData: after, Comment: shortComment(s.Name)})
}

// writeChain creates a chain or replaces its rules.
func (tx *transaction) writeChain(f family, ch chain) {
	to := tx.c.AddChain(&nftables.Chain{Name: ch.name, Table: f.table})
	tx.c.FlushChain(to)
	ch.rules(func(exprs ...expr.Any) { tx.c.AddRule(&nftables.Rule{Table: f.table, Chain: to, Exprs: exprs}) })
}

// shortComment cuts a name to the length that the kernel accepts.
func shortComment(name string) string { return name[:min(len(name), 120)] }

// keepNumbers returns next in an order in which as many as can have their place in old. Backends are numbered
// without a gap: the number of one that goes is given to the last, and not those behind it moved.
func keepNumbers(old, next []netip.AddrPort) []netip.AddrPort {
	if len(old) == 0 || len(next) == 0 {
		return next
	}
	unplaced, out := make(map[netip.AddrPort]int, len(next)), make([]netip.AddrPort, len(next))
	for _, b := range next {
		unplaced[b]++
	}
	for i, b := range old[:min(len(old), len(next))] {
		if unplaced[b] > 0 {
			out[i] = b
			unplaced[b]--
		}
	}
	free := 0
	for _, b := range next {
		if unplaced[b] > 0 {
			free += slices.Index(out[free:], netip.AddrPort{})
			out[free] = b
			unplaced[b]--
		}
	}
	return out
}

// replaceBackends changes the backends that are numbered from first on, where they differ.
func (c *elementChanges) replaceBackends(fr lb.Front, first uint32, old, next []netip.AddrPort) {
	for i := range max(len(old), len(next)) {
		if i < len(old) && i < len(next) && old[i] == next[i] {
			continue
		}
		if i < len(old) {
			c.del = append(c.del, nftables.SetElement{Key: backendKey(fr, first+uint32(i))})
		}
		if i < len(next) {
			c.add = append(c.add, nftables.SetElement{Key: backendKey(fr, first+uint32(i)), Val: backendValue(next[i])})
		}
	}
}

func (f family) backendType() nftables.SetDatatype {
	return nftables.MustConcatSetType(f.addrType(), nftables.TypeInetService)
}

// backendValue encodes a backend as a value of the maps.
func backendValue(b netip.AddrPort) []byte {
	return append(append(b.Addr().AsSlice(), binaryutil.BigEndian.PutUint16(b.Port())...), 0, 0)
}

// parseBackend decodes what backendValue encoded.
func (f family) parseBackend(v []byte) (netip.AddrPort, bool) {
	if len(v) < int(f.size)+2 {
		return netip.AddrPort{}, false
	}
	a, ok := netip.AddrFromSlice(v[:f.size])
	return netip.AddrPortFrom(a, binaryutil.BigEndian.Uint16(v[f.size:f.size+2])), ok
}

// updateHairpins updates the set of backends' addresses from the counts before
// this transaction and its changes.
func (tx *transaction) updateHairpins(before map[netip.Addr]int) error {
	add, del := map[bool][]nftables.SetElement{}, map[bool][]nftables.SetElement{}
	for a, n := range tx.useChanges {
		e := nftables.SetElement{Key: append(a.AsSlice(), a.AsSlice()...)}
		switch was, is := before[a] > 0, before[a]+n > 0; {
		case is && !was:
			add[a.Is4()] = append(add[a.Is4()], e)
		case was && !is:
			del[a.Is4()] = append(del[a.Is4()], e)
		}
	}
	for _, f := range bothFamilies() {
		for _, part := range chunkElements(add[f.isIPv4()]) {
			if err := tx.c.SetAddElements(f.hairpinAddresses(), part); err != nil {
				return fmt.Errorf("add backend addresses: %w", err)
			}
		}
		for _, part := range chunkElements(del[f.isIPv4()]) {
			if err := tx.c.SetDeleteElements(f.hairpinAddresses(), part); err != nil {
				return fmt.Errorf("delete backend addresses: %w", err)
			}
		}
	}
	return nil
}

// chunkElements splits elements so that each part fits into one netlink
// attribute (64 KiB).
func chunkElements(es []nftables.SetElement) [][]nftables.SetElement {
	var out [][]nftables.SetElement
	for len(es) > 0 {
		n := min(maxElements, len(es))
		out = append(out, es[:n])
		es = es[n:]
	}
	return out
}
