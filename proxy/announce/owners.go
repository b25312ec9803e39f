package announce

import (
	"context"
	"net/netip"
	"strings"
	"sync"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/store"
	"skein.dev/skein/proxy/owner"
)

// OwnerKeys are one key for each address that a peer answers for. The value is the peer's name;
// for humans, since when; and [owner.Record.Lease], which older programs neither write nor read.
const OwnerKeys = "/skein/address-owners/"

const leaseField = " lease="

// changeWithin bounds one change of a record. Leases are renewed meanwhile.
const changeWithin = 2 * time.Second

func readRecords(v store.View) map[netip.Addr]owner.Record {
	out := map[netip.Addr]owner.Record{}
	for kv := range v.Ascend(OwnerKeys, "") {
		a, err := netip.ParseAddr(strings.TrimPrefix(kv.Key, OwnerKeys))
		if err != nil {
			continue // one of silentKeys
		}
		name, _, _ := strings.Cut(string(kv.Value), " ")
		_, text, _ := strings.Cut(string(kv.Value), leaseField)
		text, _, _ = strings.Cut(text, " ")
		lease, _ := time.ParseDuration(text) // zero if there is none
		out[a] = owner.Record{Peer: member.Name(name), Revision: int64(kv.ModRevision), Lease: lease}
	}
	return out
}

// FindOwner returns the peer that is on record as answering for an address, "" if none is.
func FindOwner(v store.View, a netip.Addr) member.Name { return readRecords(v)[a].Peer }

// changeOwners takes addresses and gives them back, as package owner plans it.
func (a *Announcer) changeOwners(ctx context.Context) {
	if a.cfg.Kit.ReplicaVerified != nil && !a.cfg.Kit.ReplicaVerified() {
		return // what it shows may be old
	}
	view := a.cfg.Store.Local()
	c, err := a.readCluster(view)
	if err != nil {
		a.log.DebugContext(ctx, "cannot assign addresses to peers", "err", err)
		return
	}
	facts := owner.Facts{Records: readRecords(view), Want: c.Wants(), Present: c.ListPresent()}
	a.mu.Lock()
	ops := a.machine.Plan(facts, time.Now())
	a.mu.Unlock()
	a.carryOut(ctx, ops)
}

// giveBack deletes the records of this peer, so that others need not wait.
func (a *Announcer) giveBack(ctx context.Context) {
	a.mu.Lock()
	ops := a.machine.End(time.Now())
	a.mu.Unlock()
	a.carryOut(context.WithoutCancel(ctx), ops)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.machine = owner.New(a.cfg.Kit.Peer) // whoever runs next begins anew
}

func (a *Announcer) carryOut(ctx context.Context, ops []owner.Op) {
	if len(ops) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, changeWithin)
	defer cancel()
	var all sync.WaitGroup
	for _, op := range ops {
		all.Go(func() { a.proposeOwner(ctx, op) })
	}
	all.Wait()
}

func (a *Announcer) proposeOwner(ctx context.Context, op owner.Op) {
	key, asked := OwnerKeys+op.Address.String(), time.Now()
	write := store.Op{Key: key, Delete: op.Release}
	if !op.Release {
		write.Value = []byte(string(a.cfg.Kit.Peer) + " " + asked.Format(time.RFC3339Nano) + leaseField + op.Lease.String())
	}
	r, err := a.cfg.Store.Propose(ctx, store.Txn{Compare: []store.Compare{{Key: key, ModRevision: store.Revision(op.Revision)}}, Ops: []store.Op{write}})
	if err != nil {
		a.log.DebugContext(ctx, "cannot reassign an address", "address", op.Address, "err", err)
		return
	}
	if !r.Succeeded || op.Release {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.machine.Took(op, int64(r.Revision), asked, time.Now())
}

// keepLeases renews what this peer has until ctx ends. It waits for no answer before it asks again:
// one that was sent to a leader that has just died comes late.
func (a *Announcer) keepLeases(ctx context.Context) {
	var asking sync.WaitGroup
	defer asking.Wait()
	tick := time.NewTicker(owner.RenewEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if len(a.listHeld()) > 0 {
			asking.Go(func() { a.renewLeases(ctx) })
		}
	}
}

// renewLeases asks the quorum whether this peer's addresses are still its own.
func (a *Announcer) renewLeases(ctx context.Context) {
	asked := time.Now()
	ctx, cancel := context.WithTimeout(ctx, owner.LeaseTime) // later it is worth nothing
	defer cancel()
	v, err := a.cfg.Store.Current(ctx)
	if err != nil {
		return // the lease runs out by itself
	}
	records := readRecords(v)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.machine.Renew(records, asked)
}
