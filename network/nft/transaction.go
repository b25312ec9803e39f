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
}

func (f family) dispatchMap(fr lb.Front) *nftables.Set {
	if fr.Addr.IsUnspecified() {
		return f.nodePortMap()
	}
	return f.serviceMap()
}

// removeFront deletes a front with its backends.
func (tx *transaction) removeFront(f family, old writtenService) error {
	// Encoding a deletion by key cannot fail.
	_ = tx.c.SetDeleteElements(f.dispatchMap(old.Front), []nftables.SetElement{{Key: frontKey(old.Front)}})
	return tx.updateBackends(f, old, writtenService{Service: lb.Service{Front: old.Front}})
}

// updateBackends replaces the front's backends.
func (tx *transaction) updateBackends(f family, old, next writtenService) error {
	tx.countBackendUses(slices.Concat(old.Backends, old.Inside), -1)
	tx.countBackendUses(slices.Concat(next.Backends, next.Inside), 1)
	if err := tx.updateBackendElements(f, next.Front, 0, old.mappedBackends(), next.mappedBackends()); err != nil {
		return err
	}
	return tx.updateBackendElements(f, next.Front, firstInside, old.Inside, next.Inside)
}

func (tx *transaction) countBackendUses(backends []netip.AddrPort, by int) {
	for _, b := range backends {
		tx.useChanges[b.Addr()] += by
	}
}

// setService writes a service over its former state.
func (tx *transaction) setService(f family, s, old writtenService, existed bool) error {
	if err := tx.updateBackends(f, old, s); err != nil {
		return err
	}
	before, _ := f.planChains(old, tx.pods)
	after, chains := f.planChains(s, tx.pods)
	redirect := !existed || old.adopted || *before != *after
	if existed && redirect {
		if err := tx.c.SetDeleteElements(f.dispatchMap(s.Front), []nftables.SetElement{{Key: frontKey(s.Front)}}); err != nil {
			return fmt.Errorf("redirect %s: %w", s.Front, err)
		}
	}
	for _, ch := range chains {
		if !tx.writtenChains[f.isIPv4()][ch.name] {
			tx.writtenChains[f.isIPv4()][ch.name] = true
			tx.writeChain(f, ch)
		}
	}
	if !redirect {
		return nil
	}
	el := nftables.SetElement{Key: frontKey(s.Front), VerdictData: after, Comment: shortComment(s.Name)}
	if err := tx.c.SetAddElements(f.dispatchMap(s.Front), []nftables.SetElement{el}); err != nil {
		return fmt.Errorf("direct %s: %w", s.Front, err)
	}
	return nil
}

// writeChain creates a chain or replaces its rules.
func (tx *transaction) writeChain(f family, ch chain) {
	to := tx.c.AddChain(&nftables.Chain{Name: ch.name, Table: f.table})
	tx.c.FlushChain(to)
	ch.rules(func(exprs ...expr.Any) { tx.c.AddRule(&nftables.Rule{Table: f.table, Chain: to, Exprs: exprs}) })
}

// shortComment cuts a name to the length that the kernel accepts.
func shortComment(name string) string { return name[:min(len(name), 120)] }

// updateBackendElements changes the backends that are numbered from first on, where
// they differ.
func (tx *transaction) updateBackendElements(f family, fr lb.Front, first uint32, old, next []netip.AddrPort) error {
	var del, add []nftables.SetElement
	for i := range max(len(old), len(next)) {
		if i < len(old) && i < len(next) && old[i] == next[i] {
			continue
		}
		if i < len(old) {
			del = append(del, nftables.SetElement{Key: backendKey(fr, first+uint32(i))})
		}
		if i < len(next) {
			add = append(add, nftables.SetElement{Key: backendKey(fr, first+uint32(i)), Val: backendValue(next[i])})
		}
	}
	for _, part := range chunkElements(del) {
		if err := tx.c.SetDeleteElements(f.backendMap(), part); err != nil {
			return fmt.Errorf("delete backends of %s: %w", fr, err)
		}
	}
	for _, part := range chunkElements(add) {
		if err := tx.c.SetAddElements(f.backendMap(), part); err != nil {
			return fmt.Errorf("add backends of %s: %w", fr, err)
		}
	}
	return nil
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
