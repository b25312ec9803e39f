package nft

import (
	"context"
	"fmt"
	"math"
	"net/netip"
	"sync"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"skein.dev/skein/network/filter"
)

// filterName is the name of the tables with the packet filter of pods.
const filterName = "skein-policies"

// The two directions are chains of their own on the same hook, because a verdict that
// accepts ends only the chain that it is in: what a pod may send, another one may still
// not receive.
const (
	egressName, ingressName = "egress", "ingress" // base chains and their maps
	selfName                = "self"              // set: address . the same address, for each isolated pod
)

// Filter is the packet filter of the machine's pods, in a table for each address family.
// An isolated pod costs an element of a verdict map for each direction; the chains behind
// it are shared by pods with the same rules. Its methods are safe for concurrent use.
type Filter struct {
	netns string

	mu      sync.Mutex // guards the fields below
	known   bool       // the kernel has what written says
	written filter.Ruleset
	lastID  uint32 // of a set in a transaction; the library would count up a variable that all its users share
}

// NewFilter returns the filter of the network namespace at a path; empty: the process's own.
// It does not touch the kernel.
func NewFilter(netns string) *Filter { return &Filter{netns: netns} }

// Apply makes the kernel filter as want says, in one transaction for each address family.
// After an error it has what it had before.
func (t *Filter) Apply(_ context.Context, want filter.Ruleset) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	c, done, err := openConn(t.netns)
	if err != nil {
		return err
	}
	defer done()
	for _, f := range familiesOf(filterName) {
		if err := t.applyFamilyLocked(c, f, want); err != nil {
			t.known = false
			return err
		}
	}
	t.known, t.written = true, want
	return nil
}

// Forget makes the next Apply write everything, because another program may have changed it.
func (t *Filter) Forget() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.known = false
}

// Watch calls lost whenever another program has removed the IPv4 table. It blocks until ctx
// ends.
func (t *Filter) Watch(ctx context.Context, lost func()) error {
	return WatchTable(ctx, t.netns, filterName, func() {
		t.mu.Lock()
		has := false
		for a := range t.written.Pods {
			has = has || a.Is4()
		}
		has = has && t.known
		t.mu.Unlock()
		if has {
			lost()
		}
	})
}

// Clean removes the tables.
func (t *Filter) Clean(ctx context.Context) error {
	t.Forget()
	return t.Apply(ctx, filter.Ruleset{})
}

// applyFamilyLocked writes what differs, or the whole table if it is not known what the
// kernel has. Without isolated pods there is no table.
func (t *Filter) applyFamilyLocked(c *nftables.Conn, f family, want filter.Ruleset) error {
	have := familyRules{}
	if t.known {
		have = f.selectRules(t.written)
	}
	next := f.selectRules(want)
	if t.known && len(have.pods) == 0 && len(next.pods) == 0 {
		return nil
	}
	tx := &filterWriter{c: c, family: f, lastID: &t.lastID}
	if !t.known || len(next.pods) == 0 {
		exists, err := f.tableExists(c)
		if err != nil {
			return err
		}
		if exists {
			c.DelTable(f.table)
		}
		have = familyRules{}
	}
	if len(next.pods) > 0 {
		if len(have.pods) == 0 {
			if err := tx.addBase(); err != nil {
				return err
			}
		}
		if err := tx.writeDifference(have, next); err != nil {
			return err
		}
	}
	if err := c.Flush(); err != nil {
		return fmt.Errorf("write nftables table %s: %w", filterName, err)
	}
	return nil
}

// familyRules are the parts of a ruleset that concern one address family.
type familyRules struct {
	pods   map[netip.Addr]filter.Isolation
	chains map[string]*filter.Chain
	sets   map[string]*filter.Set // those that the chains name
}

func (f family) selectRules(r filter.Ruleset) familyRules {
	out := familyRules{map[netip.Addr]filter.Isolation{}, map[string]*filter.Chain{}, map[string]*filter.Set{}}
	for a, iso := range r.Pods {
		if a.Is4() != f.isIPv4() {
			continue
		}
		out.pods[a] = iso
		for _, dir := range f.directions() {
			ch := dir.chainOf(iso)
			if ch == nil || out.chains[dir.chainName(ch)] != nil {
				continue
			}
			out.chains[dir.chainName(ch)] = ch
			for _, rule := range ch.Rules {
				for _, name := range []string{rule.Peers, rule.Ports} {
					if name != "" {
						out.sets[name] = r.Sets[name]
					}
				}
			}
		}
	}
	return out
}

// direction is one of the two ways that a packet can go for a pod.
type direction struct {
	name      string // of the base chain and of its map
	pod, peer uint32 // offsets of the addresses in the packet
	chainOf   func(filter.Isolation) *filter.Chain
	order     nftables.ChainPriority // among the chains of the hook
}

func (f family) directions() []direction {
	source, destination := f.sourceOffset(), f.sourceOffset()+f.size
	return []direction{
		{egressName, source, destination, func(i filter.Isolation) *filter.Chain { return i.Egress }, 0},
		{ingressName, destination, source, func(i filter.Isolation) *filter.Chain { return i.Ingress }, 1},
	}
}

// chainName returns the name of a chain in the kernel: rules look at the packet's source in
// one direction and at its destination in the other.
func (d direction) chainName(ch *filter.Chain) string { return d.name + "-" + ch.Name }

// filterWriter collects the messages of one transaction.
type filterWriter struct {
	family
	c      *nftables.Conn
	lastID *uint32
}

func (tx *filterWriter) nextID() uint32 {
	*tx.lastID++
	return *tx.lastID
}

// podMap has the verdicts for the isolated pods in one direction.
func (tx *filterWriter) podMap(name string) *nftables.Set {
	return &nftables.Set{Table: tx.table, Name: name, ID: tx.nextID(), IsMap: true, KeyType: tx.addrType(), DataType: nftables.TypeVerdict}
}

func (tx *filterWriter) selfSet() *nftables.Set {
	return &nftables.Set{
		Table: tx.table, Name: selfName, ID: tx.nextID(), Concatenation: true,
		KeyType: nftables.MustConcatSetType(tx.addrType(), tx.addrType()),
	}
}

// addBase adds the table with what does not depend on pods. Connections that were allowed
// go on, and so do their replies.
func (tx *filterWriter) addBase() error {
	t := tx.c.AddTable(tx.table)
	self := tx.selfSet()
	if err := tx.c.AddSet(self, nil); err != nil {
		return fmt.Errorf("add set %s: %w", selfName, err)
	}
	accept := nftables.ChainPolicyAccept
	for _, d := range tx.directions() {
		pods := tx.podMap(d.name)
		if err := tx.c.AddSet(pods, nil); err != nil {
			return fmt.Errorf("add map %s: %w", d.name, err)
		}
		ch := tx.c.AddChain(&nftables.Chain{
			Name: d.name, Table: t, Type: nftables.ChainTypeFilter, Policy: &accept,
			Hooknum: nftables.ChainHookForward, Priority: new(*nftables.ChainPriorityFilter + d.order),
		})
		tx.c.AddRule(&nftables.Rule{Table: t, Chain: ch, Exprs: append(matchEstablished(), &expr.Verdict{Kind: expr.VerdictAccept})})
		balanced := tx.addBalancedChain(d)
		rule := func(exprs ...expr.Any) {
			for _, to := range []*nftables.Chain{ch, balanced} {
				tx.c.AddRule(&nftables.Rule{Table: t, Chain: to, Exprs: exprs})
			}
		}
		rule( // through a Service a pod may reach itself
			&expr.Payload{DestRegister: reg0, Base: expr.PayloadBaseNetworkHeader, Offset: tx.sourceOffset(), Len: 2 * tx.size},
			&expr.Lookup{SourceRegister: reg0, SetName: self.Name, SetID: self.ID},
			&expr.Verdict{Kind: expr.VerdictAccept})
		rule(
			&expr.Payload{DestRegister: reg0, Base: expr.PayloadBaseNetworkHeader, Offset: d.pod, Len: tx.size},
			&expr.Lookup{SourceRegister: reg0, DestRegister: 0, IsDestRegSet: true, SetName: pods.Name, SetID: pods.ID})
	}
	return nil
}

// addBalancedChain adds the base chain of a direction for what IPVS sends on: that passes the
// output hook in place of the forward hook. It is there in every mode of the proxy, so that no
// moment after a change of the mode is without it.
func (tx *filterWriter) addBalancedChain(d direction) *nftables.Chain {
	ch := tx.c.AddChain(&nftables.Chain{
		Name: "balanced-" + d.name, Table: tx.table, Type: nftables.ChainTypeFilter, Policy: new(nftables.ChainPolicyAccept),
		Hooknum: nftables.ChainHookOutput, Priority: new(*nftables.ChainPriorityFilter + d.order),
	})
	// Open connections come first, which spares most packets the lookup of a route. Then what the
	// machine itself sends; its neighbor discovery may have link-local sources.
	for _, match := range [][]expr.Any{matchEstablished(), matchLocalSource(expr.CmpOpEq), matchProtocol(unix.IPPROTO_ICMPV6)} {
		tx.c.AddRule(&nftables.Rule{Table: tx.table, Chain: ch, Exprs: append(match, &expr.Verdict{Kind: expr.VerdictAccept})})
	}
	return ch
}

// matchEstablished matches the packets of open connections, and errors about them.
func matchEstablished() []expr.Any {
	return matchConnection(expr.CtKeySTATE, expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED)
}

// writeDifference brings the table from what it has to what it is to have. Whatever is named
// comes before what names it, and goes after it.
func (tx *filterWriter) writeDifference(have, want familyRules) error {
	for name, s := range want.sets {
		if err := tx.updateSet(name, have.sets[name], s); err != nil {
			return err
		}
	}
	for _, d := range tx.directions() {
		for name, ch := range want.chains {
			if name == d.chainName(ch) && have.chains[name] == nil {
				tx.addChain(d, ch, want.sets)
			}
		}
		if err := tx.updatePods(d, have.pods, want.pods); err != nil {
			return err
		}
	}
	if err := tx.updateSelf(have.pods, want.pods); err != nil {
		return err
	}
	for name := range have.chains {
		if want.chains[name] == nil {
			ch := &nftables.Chain{Name: name, Table: tx.table}
			tx.c.FlushChain(ch)
			tx.c.DelChain(ch)
		}
	}
	for name := range have.sets {
		if want.sets[name] == nil {
			tx.c.DelSet(&nftables.Set{Table: tx.table, Name: name})
		}
	}
	return nil
}

// addChain adds the rules for pods that are isolated alike.
func (tx *filterWriter) addChain(d direction, ch *filter.Chain, sets map[string]*filter.Set) {
	to := tx.c.AddChain(&nftables.Chain{Name: d.chainName(ch), Table: tx.table})
	for _, r := range ch.Rules {
		tx.c.AddRule(&nftables.Rule{Table: tx.table, Chain: to, Exprs: append(tx.matchRule(d, r, sets), &expr.Verdict{Kind: expr.VerdictAccept})})
	}
	tx.c.AddRule(&nftables.Rule{Table: tx.table, Chain: to, Exprs: []expr.Any{&expr.Verdict{Kind: expr.VerdictDrop}}})
}

func (tx *filterWriter) matchRule(d direction, r filter.Rule, sets map[string]*filter.Set) []expr.Any {
	var out []expr.Any
	loadPort := []expr.Any{
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: reg0 + tx.countAddressRegisters()},
		&expr.Payload{DestRegister: reg0 + tx.countAddressRegisters() + 1, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2},
	}
	if r.Peers != "" {
		out = append(out, &expr.Payload{DestRegister: reg0, Base: expr.PayloadBaseNetworkHeader, Offset: d.peer, Len: tx.size})
		if sets[r.Peers].WithPorts {
			out = append(out, loadPort...)
		}
		out = append(out, &expr.Lookup{SourceRegister: reg0, SetName: r.Peers})
	}
	if r.Protocol != 0 {
		out = append(out, &expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1}, &expr.Cmp{Register: 1, Op: expr.CmpOpEq, Data: []byte{byte(r.Protocol)}})
	}
	if r.First != 0 {
		out = append(out, &expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2},
			&expr.Range{Op: expr.CmpOpEq, Register: 1, FromData: binaryutil.BigEndian.PutUint16(r.First), ToData: binaryutil.BigEndian.PutUint16(r.Last)})
	}
	if r.Ports != "" {
		out = append(out, &expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2}, &expr.Lookup{SourceRegister: 1, SetName: r.Ports})
	}
	return out
}

// updatePods changes the verdicts of one direction.
func (tx *filterWriter) updatePods(d direction, have, want map[netip.Addr]filter.Isolation) error {
	nameOf := func(all map[netip.Addr]filter.Isolation, a netip.Addr) string {
		if ch := d.chainOf(all[a]); ch != nil {
			return d.chainName(ch)
		}
		return ""
	}
	var del, add []nftables.SetElement
	for a := range have {
		if old := nameOf(have, a); old != "" && old != nameOf(want, a) {
			del = append(del, nftables.SetElement{Key: a.AsSlice()})
		}
	}
	for a := range want {
		if name := nameOf(want, a); name != "" && name != nameOf(have, a) {
			add = append(add, nftables.SetElement{Key: a.AsSlice(), VerdictData: &expr.Verdict{Kind: expr.VerdictGoto, Chain: name}})
		}
	}
	return tx.changeElements(tx.podMap(d.name), del, add)
}

// updateSelf changes the pairs of addresses by which pods reach themselves.
func (tx *filterWriter) updateSelf(have, want map[netip.Addr]filter.Isolation) error {
	pairs := func(of, without map[netip.Addr]filter.Isolation) (out []nftables.SetElement) {
		for a := range of {
			if _, both := without[a]; !both {
				out = append(out, nftables.SetElement{Key: append(a.AsSlice(), a.AsSlice()...)})
			}
		}
		return out
	}
	return tx.changeElements(tx.selfSet(), pairs(have, want), pairs(want, have))
}

// updateSet adds a set or changes its members. A set with ranges or ports never changes: its name is
// derived from them.
func (tx *filterWriter) updateSet(name string, have, want *filter.Set) error {
	if have == want {
		return nil
	}
	set := &nftables.Set{Table: tx.table, Name: name, ID: tx.nextID(), KeyType: tx.addrType(), Interval: len(want.Ranges) > 0}
	if want.WithPorts {
		set.Concatenation, set.KeyType = true, nftables.MustConcatSetType(tx.addrType(), nftables.TypeInetProto, nftables.TypeInetService)
	}
	if len(want.Ports) > 0 {
		set.Interval, set.KeyType = true, nftables.TypeInetService
	}
	if have == nil {
		if err := tx.c.AddSet(set, nil); err != nil {
			return fmt.Errorf("add set %s: %w", name, err)
		}
		if set.Interval {
			return tx.changeElements(set, nil, tx.encodeRanges(want))
		}
		have = &filter.Set{}
	}
	missingIn := func(of, other *filter.Set) (out []nftables.SetElement) {
		for m := range of.Members {
			if _, both := other.Members[m]; !both && m.Addr.Is4() == tx.isIPv4() {
				out = append(out, nftables.SetElement{Key: encodeMember(m, want.WithPorts)})
			}
		}
		return out
	}
	return tx.changeElements(set, missingIn(have, want), missingIn(want, have))
}

func encodeMember(m filter.Member, withPorts bool) []byte {
	k := m.Addr.AsSlice()
	if withPorts {
		k = append(append(k, byte(m.Protocol), 0, 0, 0), append(binaryutil.BigEndian.PutUint16(m.Port), 0, 0)...)
	}
	return k
}

// encodeRanges returns the bounds of the ranges: where each begins, and the address or port after it.
func (tx *filterWriter) encodeRanges(s *filter.Set) (out []nftables.SetElement) {
	for _, r := range s.Ports {
		out = append(out, nftables.SetElement{Key: binaryutil.BigEndian.PutUint16(r.First)})
		if r.Last < math.MaxUint16 {
			out = append(out, nftables.SetElement{Key: binaryutil.BigEndian.PutUint16(r.Last + 1), IntervalEnd: true})
		}
	}
	for _, r := range s.Ranges {
		if r.From().Is4() != tx.isIPv4() {
			continue
		}
		out = append(out, nftables.SetElement{Key: r.From().AsSlice()})
		if after := r.To().Next(); after.IsValid() {
			out = append(out, nftables.SetElement{Key: after.AsSlice(), IntervalEnd: true})
		}
	}
	return out
}

// changeElements deletes and adds elements, as many at a time as fit into a message.
func (tx *filterWriter) changeElements(set *nftables.Set, del, add []nftables.SetElement) error {
	for _, part := range chunkElements(del) {
		if err := tx.c.SetDeleteElements(set, part); err != nil {
			return fmt.Errorf("delete from %s: %w", set.Name, err)
		}
	}
	for _, part := range chunkElements(add) {
		if err := tx.c.SetAddElements(set, part); err != nil {
			return fmt.Errorf("add to %s: %w", set.Name, err)
		}
	}
	return nil
}
