package announce

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"k8s.io/apimachinery/pkg/labels"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/api/store"
	"skein.dev/skein/proxy/owner"
)

// silentKeys are one key for each peer that the store's leader has found silent. When the peer is
// back it sets the value to isBack, and after holdDown it deletes the key.
const (
	silentKeys = ownerKeys + "silent/"
	isBack     = "back"
)

const (
	// An owner reads all the time, any other peer reports to the leader twice a second. One that was
	// not heard for so long is probed.
	ownerOverdue = 2 * owner.RenewEvery
	otherOverdue = 1200 * time.Millisecond
	// A probe is so many attempts to connect, one in each probePause.
	probeAttempts = 3
	probePause    = 150 * time.Millisecond
	// electionWithin is how long a follower that has found its leader silent waits to be the next.
	electionWithin = 1500 * time.Millisecond
	// holdDown is how long a peer that is back leaves its addresses to others: with a loose cable it
	// must not take them back each time.
	holdDown = 10 * time.Second
)

func readSilent(v store.View) (silent, back []member.Name) {
	for kv := range v.Ascend(silentKeys, "") {
		if name := member.Name(strings.TrimPrefix(kv.Key, silentKeys)); string(kv.Value) == isBack {
			back = append(back, name)
		} else {
			silent = append(silent, name)
		}
	}
	return silent, back
}

// findSilentPeers probes the peers that the store misses, until ctx ends.
func (a *Announcer) findSilentPeers(ctx context.Context) {
	var probing sync.Map // names of peers
	var probes sync.WaitGroup
	defer probes.Wait()
	backSince := time.Now()
	for sleep.For(ctx, owner.RenewEvery) == nil {
		for _, p := range a.listOverdue() {
			if _, already := probing.LoadOrStore(p.Name, true); !already {
				probes.Go(func() {
					defer probing.Delete(p.Name)
					a.recordIfSilent(ctx, p)
				})
			}
		}
		switch own := a.cfg.Store.Local().Get(silentKeys + string(a.cfg.Kit.Peer)); {
		case own == nil:
		case string(own.Value) != isBack:
			a.changeSilent(ctx, own, store.Op{Key: own.Key, Value: []byte(isBack)})
			backSince = time.Now()
		case time.Since(backSince) >= holdDown:
			a.changeSilent(ctx, own, store.Op{Key: own.Key, Delete: true})
		}
	}
}

// listOverdue returns the peers that could have addresses, that the store should have heard from,
// and that are not on record as silent.
func (a *Announcer) listOverdue() (out []member.Peer) {
	contacts, _ := a.cfg.Contacts()
	view := a.cfg.Store.Local()
	silent, _ := readSilent(view)
	for name, last := range contacts {
		since := time.Since(last)
		if since < ownerOverdue || slices.Contains(silent, name) || since < otherOverdue && !isOwner(view, name) {
			continue
		}
		nodes, _ := a.nodes.List(labels.Everything()) // an informer's lister does not fail
		c := owner.Cluster{Nodes: nodes, Peers: a.cfg.View.Peers()}
		if slices.Contains(c.ListRunning(), name) {
			out = append(out, *member.Find(c.Peers, string(name)))
		}
	}
	return out
}

func isOwner(v store.View, name member.Name) bool {
	for _, r := range readRecords(v) {
		if r.Peer == name {
			return true
		}
	}
	return false
}

// recordIfSilent puts a peer on record as silent if it takes no connection. Only the leader does:
// peers that do not reach each other would accuse one another, and who does not reach the leader
// has no lease anyway. A follower probes its leader all the same, to know by the end of the
// election.
func (a *Announcer) recordIfSilent(ctx context.Context, p member.Peer) {
	key := silentKeys + string(p.Name)
	before := a.cfg.Store.Local().Get(key)
	if len(p.Addresses) == 0 || takesConnections(ctx, netip.AddrPortFrom(p.Addresses[0], a.cfg.Port)) || ctx.Err() != nil {
		return
	}
	for began := time.Now(); time.Since(began) < electionWithin; {
		if contacts, leads := a.cfg.Contacts(); leads {
			if last, known := contacts[p.Name]; known && time.Since(last) >= ownerOverdue &&
				a.changeSilent(ctx, before, store.Op{Key: key, Value: []byte(time.Now().Format(time.RFC3339))}) {
				a.log.InfoContext(ctx, "a peer is silent, others answer for its addresses", "peer", p.Name)
			}
			return
		}
		if sleep.For(ctx, soon) != nil {
			return
		}
	}
}

// changeSilent changes the record of a silent peer if that is still as before (nil: there is
// none), and reports whether it did.
func (a *Announcer) changeSilent(ctx context.Context, before *store.KeyValue, op store.Op) bool {
	var revision store.Revision
	if before != nil {
		revision = before.ModRevision
	}
	ctx, cancel := context.WithTimeout(ctx, changeWithin)
	defer cancel()
	r, err := a.cfg.Store.Propose(ctx, store.Txn{Compare: []store.Compare{{Key: op.Key, ModRevision: revision}}, Ops: []store.Op{op}})
	if err != nil {
		a.log.DebugContext(ctx, "cannot change which peers are silent", "key", op.Key, "err", err)
	}
	return err == nil && r.Succeeded
}

// takesConnections reports whether a TCP connection to the address comes about. That is the work of
// the kernel there, which a machine does in time however busy it is. Each attempt begins when the
// pause after the last one is over, so a stall of this process spoils only one.
func takesConnections(ctx context.Context, at netip.AddrPort) bool {
	ctx, cancel := context.WithCancel(ctx)
	var attempts sync.WaitGroup
	defer attempts.Wait()
	defer cancel()
	answers := make(chan bool, probeAttempts)
	for range probeAttempts {
		attempts.Go(func() {
			if c, err := (&net.Dialer{}).DialContext(ctx, "tcp", at.String()); err == nil {
				_ = c.Close() // nothing was said
				answers <- true
			} else if errors.Is(err, syscall.ECONNREFUSED) {
				answers <- false // the daemon is gone
			}
		})
		select {
		case taken := <-answers:
			return taken
		case <-time.After(probePause):
		}
	}
	return false
}
