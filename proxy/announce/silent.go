package announce

import (
	"context"
	"errors"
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
	silentKeys = OwnerKeys + "silent/"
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
	// maxMisses is in how many looks in a row the leader may miss a peer that takes connections:
	// with otherOverdue, 5 s. Looks are counted and not time, so that neither a new leader nor one that
	// has stalled accuses anybody at once, and a new owner has the time to begin reading.
	maxMisses = int((5*time.Second - otherOverdue) / owner.RenewEvery)
	// electionWithin is how long a follower that has found its leader silent waits to be the next.
	electionWithin = 1500 * time.Millisecond
	// holdDown is how long all reads of a peer that is back must succeed before it takes addresses
	// again: with a loose cable it must not take them back each time.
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

// suspect is a peer that the store misses.
type suspect struct {
	name    member.Name
	address string
	// stuck says that it was missed maxMisses times: whether it takes connections does not matter.
	stuck bool
}

// findSilentPeers probes the peers that the store misses, until ctx ends.
func (a *Announcer) findSilentPeers(ctx context.Context) {
	var probing sync.Map // names of peers
	var probes sync.WaitGroup
	defer probes.Wait()
	var suspects []suspect
	var misses map[member.Name]int
	for wellSince := time.Now(); sleep.For(ctx, owner.RenewEvery) == nil; {
		suspects, misses = a.listSuspects(misses)
		for _, p := range suspects {
			if _, already := probing.LoadOrStore(p.name, true); !already {
				probes.Go(func() {
					defer probing.Delete(p.name)
					a.recordIfSilent(ctx, p)
				})
			}
		}
		switch own := a.cfg.Store.Local().Get(silentKeys + string(a.cfg.Kit.Peer)); {
		case own == nil:
		case !a.canRead(ctx, owner.LeaseTime): // it would lose each address again that it took
			wellSince = time.Now()
		case string(own.Value) != isBack:
			a.changeSilent(ctx, own, store.Op{Key: own.Key, Value: []byte(isBack)})
			wellSince = time.Now()
		case time.Since(wellSince) >= holdDown:
			a.changeSilent(ctx, own, store.Op{Key: own.Key, Delete: true})
		}
	}
}

// canRead reports whether a linearizable read succeeds in time.
func (a *Announcer) canRead(ctx context.Context, within time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	_, err := a.cfg.Store.Current(ctx)
	return err == nil
}

// listSuspects returns the peers that could have addresses, that the store misses, and that are
// not on record as silent. misses are those of the last call with this look added.
func (a *Announcer) listSuspects(before map[member.Name]int) (out []suspect, misses map[member.Name]int) {
	contacts, leads := a.cfg.Contacts()
	view := a.cfg.Store.Local()
	silent, _ := readSilent(view)
	misses = map[member.Name]int{}
	for name, c := range contacts {
		owns := isOwner(view, name)
		overdue := time.Since(c.Heard) >= otherOverdue || owns && time.Since(c.Heard) >= ownerOverdue
		missed := leads && isMissed(c, owns)
		if !overdue && !missed || slices.Contains(silent, name) || !a.isRunning(name) {
			continue
		}
		if missed {
			misses[name] = before[name] + 1
		}
		if stuck := misses[name] > maxMisses; stuck || overdue {
			out = append(out, suspect{name, c.Address, stuck})
		}
	}
	return out, misses
}

// isMissed reports whether the leader's contact with a peer shows that it has no lease, or, if it
// owns nothing, that it could not take an address.
func isMissed(c member.Contact, owns bool) bool {
	last := c.Heard
	if owns {
		last = c.Read
	}
	return c.Frozen || time.Since(last) >= otherOverdue
}

func (a *Announcer) isRunning(name member.Name) bool {
	nodes, _ := a.nodes.List(labels.Everything()) // an informer's lister does not fail
	return slices.Contains(owner.Cluster{Nodes: nodes, Peers: a.cfg.View.Peers()}.ListRunning(), name)
}

func isOwner(v store.View, name member.Name) bool {
	for _, r := range readRecords(v) {
		if r.Peer == name {
			return true
		}
	}
	return false
}

// recordIfSilent puts a peer on record as silent if it is stuck or takes no connection. Only the
// leader does: peers that do not reach each other would accuse one another, and who does not reach
// the leader has no lease anyway. A follower probes its leader all the same, to know by the end of
// the election.
//
// The leader reads before and after the probe. If it is cut off itself every probe fails, and what it
// proposed then would be committed when it is back.
func (a *Announcer) recordIfSilent(ctx context.Context, p suspect) {
	key := silentKeys + string(p.name)
	before := a.cfg.Store.Local().Get(key)
	if _, leads := a.cfg.Contacts(); leads && !a.canRead(ctx, ownerOverdue) {
		return
	}
	if !p.stuck && (p.address == "" || a.takesConnections(ctx, p.address)) {
		return
	}
	if !a.waitToLead(ctx) || !a.canRead(ctx, ownerOverdue) {
		return
	}
	contacts, leads := a.cfg.Contacts()
	c, known := contacts[p.name]
	still := time.Since(c.Heard) >= ownerOverdue
	if p.stuck {
		still = isMissed(c, isOwner(a.cfg.Store.Local(), p.name))
	}
	if leads && known && still && a.changeSilent(ctx, before, store.Op{Key: key, Value: []byte(time.Now().Format(time.RFC3339))}) {
		a.log.InfoContext(ctx, "a peer is unresponsive, other peers announce its addresses", "peer", p.name)
	}
}

// waitToLead reports whether this peer leads the store, or does within electionWithin.
func (a *Announcer) waitToLead(ctx context.Context) bool {
	for began := time.Now(); time.Since(began) < electionWithin; {
		if _, leads := a.cfg.Contacts(); leads {
			return true
		}
		if sleep.For(ctx, soon) != nil {
			break
		}
	}
	return false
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
		a.log.DebugContext(ctx, "cannot update the list of unresponsive peers", "key", op.Key, "err", err)
	}
	return err == nil && r.Succeeded
}

// takesConnections reports whether a TCP connection to the address comes about. That is the work of
// the kernel there, which a machine does in time however busy it is. Each attempt begins when the
// pause after the last one is over, so a stall of this process spoils only one.
func (a *Announcer) takesConnections(ctx context.Context, address string) bool {
	ctx, cancel := context.WithCancel(ctx)
	var attempts sync.WaitGroup
	defer attempts.Wait()
	defer cancel()
	answers := make(chan bool, probeAttempts)
	for range probeAttempts {
		attempts.Go(func() {
			if c, err := a.cfg.Dial(ctx, "tcp", address); err == nil {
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
