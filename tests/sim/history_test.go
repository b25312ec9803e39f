package sim_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"skein.dev/skein/api/role"
	"skein.dev/skein/api/store"
	"skein.dev/skein/tests/linear"
)

// mirror is the prefix of a second key that each write of a client changes too, in one
// transaction.
const mirror = "/mirror"

// history is what the clients of a simulated mesh saw.
type history struct {
	linear.History

	mu         sync.Mutex                // guards the fields below
	revs       map[store.Revision]string // of acknowledged writes
	violations []string                  // of the invariants, in words
	fenced     []fenced
}

// fenced is an acknowledged write of a role's holder.
type fenced struct {
	fence role.Fence
	rev   store.Revision
}

func (h *history) addViolation(format string, args ...any) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.violations = append(h.violations, fmt.Sprintf(format, args...))
}

func (h *history) recordWrite(rev store.Revision, value string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if old, ok := h.revs[rev]; ok {
		h.violations = append(h.violations, fmt.Sprintf("%s and %s at revision %d", old, value, rev))
	}
	h.revs[rev] = value
}

// runClient uses one peer's store until ctx ends, whichever peer leads. While the
// peer is down it waits.
func (m *mesh) runClient(ctx context.Context, h *history, id int, p *peer, rng *rand.Rand, keys int) {
	for n := 0; ctx.Err() == nil; n++ {
		pause := time.NewTimer(time.Duration(rng.Int64N(int64(400 * time.Millisecond))))
		select {
		case <-pause.C:
		case <-ctx.Done():
			pause.Stop()
			return
		}
		s := p.serving()
		if s == nil {
			continue
		}
		key := fmt.Sprintf("/r/%d", rng.IntN(keys))
		value := fmt.Sprintf("%s-%d-%d", p.name, id, n)
		op, cancel := context.WithTimeout(ctx, 2*time.Second)
		switch rng.IntN(4) {
		case 0, 1:
			h.get(op, s, id, key)
		case 2:
			if rng.IntN(6) == 0 {
				value = ""
			}
			h.write(op, s, id, linear.Input{Key: key, Kind: linear.Put, To: value}, nil)
		default:
			if e, ok := h.get(op, s, id, key); ok {
				h.cas(op, s, id, key, e, value)
			}
		}
		cancel()
	}
}

func (h *history) get(ctx context.Context, s store.Store, id int, key string) (*store.KeyValue, bool) {
	call := h.Tick()
	v, err := s.Current(ctx)
	if err != nil {
		return nil, false // a read that failed says nothing
	}
	e := v.Get(key)
	if twin := v.Get(mirror + key); (e == nil) != (twin == nil) || e != nil && e.ModRevision != twin.ModRevision {
		h.addViolation("half a transaction at %d: %+v, %+v", v.Revision(), e, twin)
	}
	out := linear.Output{}
	if e != nil {
		out.Value = string(e.Value)
	}
	h.Add(id, call, linear.Input{Key: key, Kind: linear.Get}, out)
	return e, true
}

func (h *history) cas(ctx context.Context, s store.Store, id int, key string, e *store.KeyValue, value string) {
	g := store.Compare{Key: key}
	in := linear.Input{Key: key, Kind: linear.Swap, To: value}
	if e != nil {
		g.ModRevision, in.From = e.ModRevision, string(e.Value)
	}
	h.write(ctx, s, id, in, []store.Compare{g})
}

func (h *history) write(ctx context.Context, s store.Store, id int, in linear.Input, guards []store.Compare) {
	call := h.Tick()
	gone := in.To == ""
	res, err := s.Propose(ctx, store.Txn{Compare: guards, Ops: []store.Op{
		{Key: in.Key, Value: []byte(in.To), Delete: gone},
		{Key: mirror + in.Key, Value: []byte(in.To), Delete: gone},
	}})
	switch {
	case err == nil:
		out := linear.Output{Held: res.Succeeded}
		if res.Succeeded && (!gone || res.PrevKVs[0] != nil) {
			h.recordWrite(res.Revision, in.To)
		}
		if res.Conflict != nil {
			out.Value = string(res.Conflict.Value)
		}
		h.Add(id, call, in, out)
	case errors.Is(err, store.ErrUnknown):
		h.Add(id, call, in, linear.Output{Unknown: true})
	default: // all other errors promise that nothing happened
	}
}

// writeAsHolder does the work of the roles that p holds, until ctx ends. The
// process may be stopped between looking up its roles and writing.
func (h *history) writeAsHolder(ctx context.Context, p *peer) {
	for ctx.Err() == nil {
		if s, g := p.process(); s != nil {
			for _, a := range s.Assignments() {
				if a.Holder != string(p.name) {
					continue
				}
				s.ReportProgress(a.Role, a.Epoch)
				g.waitOpen()
				f := role.Fence{Role: a.Role, Epoch: a.Epoch}
				op, cancel := context.WithTimeout(ctx, 2*time.Second)
				res, err := s.Propose(op, store.Txn{Fence: &f, Ops: []store.Op{
					{Key: "/role/" + string(a.Role), Value: []byte(a.Holder)},
					{Key: "/ttl/" + string(p.name), Value: []byte("x"), TTL: 3},
				}})
				cancel()
				if err == nil {
					h.mu.Lock()
					h.fenced = append(h.fenced, fenced{f, res.Revision})
					h.mu.Unlock()
				}
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(500 * time.Millisecond):
		}
	}
}

// checkFences finds writes of role holders outside of their epochs.
func (h *history) checkFences(shifts map[role.Name]map[uint64]store.Revision) {
	for _, w := range h.fenced {
		for epoch, begun := range shifts[w.fence.Role] {
			if (epoch > w.fence.Epoch) != (begun > w.rev) {
				h.addViolation("%s wrote at %d, epoch %d began at %d", w.fence, w.rev, epoch, begun)
			}
		}
	}
}
