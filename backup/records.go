package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/apiserver/pkg/storage/value"

	"skein.dev/skein/api/role"
	"skein.dev/skein/api/store"
)

const (
	// recordKeys is what the keys of this package in the store begin with.
	recordKeys = "/skein/backup/"
	// ScheduleKey has the Schedule, sealed as Secrets are. It is no Secret: the right to
	// write Secrets must not let anybody have a backup made for another key.
	ScheduleKey = recordKeys + "schedule"
	// resultKeys are one key a place with its Result: that of a shared one ends here,
	// those of directories in the name of their peer.
	resultKeys = recordKeys + "results/"
)

// records keeps schedule and results in the replicated store.
type records struct {
	store  store.Store
	sealer value.Transformer
}

// readSchedule returns the schedule in view, nil if there is none.
func (r *records) readSchedule(ctx context.Context, view store.View) (*Schedule, error) {
	e := view.Get(ScheduleKey)
	if e == nil {
		return nil, nil //nolint:nilnil // no schedule is no error
	}
	raw, _, err := r.sealer.TransformFromStorage(ctx, e.Value, value.DefaultContext(ScheduleKey))
	if err != nil {
		return nil, fmt.Errorf("decrypt the backup schedule: %w", err)
	}
	s := &Schedule{}
	if err := json.Unmarshal(raw, s); err != nil {
		return nil, fmt.Errorf("decode the backup schedule: %w", err)
	}
	return s, nil
}

// errChanged says that two administrators have set the schedule at the same time.
var errChanged = errors.New("the schedule was changed concurrently")

// writeSchedule replaces the schedule, nil for none, and forgets the results of the old one.
func (r *records) writeSchedule(ctx context.Context, s *Schedule) error {
	view, err := r.store.Current(ctx)
	if err != nil {
		return err
	}
	unchanged, op := store.Compare{Key: ScheduleKey}, store.Op{Key: ScheduleKey, Delete: true}
	if e := view.Get(ScheduleKey); e != nil {
		unchanged.ModRevision = e.ModRevision
	}
	if s != nil {
		s.SetAt, s.Set = int64(view.Revision()), time.Now().UTC().Truncate(time.Second)
		raw, err := json.Marshal(s)
		if err != nil {
			return fmt.Errorf("encode the backup schedule: %w", err)
		}
		if op.Value, err = r.sealer.TransformToStorage(ctx, raw, value.DefaultContext(ScheduleKey)); err != nil {
			return fmt.Errorf("encrypt the backup schedule: %w", err)
		}
		op.Delete = false
	}
	t := store.Txn{Compare: []store.Compare{unchanged}, Ops: []store.Op{op}}
	for e := range view.Ascend(resultKeys, resultKeys) {
		t.Ops = append(t.Ops, store.Op{Key: e.Key, Delete: true})
	}
	result, err := r.store.Propose(ctx, t)
	if err == nil && !result.Succeeded {
		err = errChanged
	}
	return err
}

// readResults returns the results for s in view by their place.
func readResults(view store.View, s *Schedule) (map[string]Result, error) {
	out := map[string]Result{}
	for e := range view.Ascend(resultKeys, resultKeys) {
		var r Result
		if err := json.Unmarshal(e.Value, &r); err != nil {
			return nil, fmt.Errorf("decode %s: %w", e.Key, err)
		}
		if r.SetAt == s.SetAt {
			out[strings.TrimPrefix(e.Key, resultKeys)] = r
		}
	}
	return out, nil
}

// writeResult replaces the result of a place; with a fence only while the role is held.
func (r *records) writeResult(ctx context.Context, place string, result Result, f *role.Fence) error {
	raw, err := json.Marshal(result)
	if err != nil {
		return fmt.Errorf("encode the backup result: %w", err)
	}
	_, err = r.store.Propose(ctx, store.Txn{Ops: []store.Op{{Key: resultKeys + place, Value: raw}}, Fence: f})
	return err
}

// grace is how long a backup may take beyond the time at which it is due.
const grace = 30 * time.Minute

// readState returns schedule and results as they are in view. Of a directory's results those
// of peers count that are on record.
func (r *records) readState(ctx context.Context, view store.View, recorded func(peer string) bool, now time.Time) (State, error) {
	s, err := r.readSchedule(ctx, view)
	if err != nil || s == nil {
		return State{}, err
	}
	results, err := readResults(view, s)
	if err != nil {
		return State{}, err
	}
	out := State{Schedule: s}
	s.AccessKey, s.SecretKey = "", "" // they are for the store alone
	var problems []string
	for place, result := range results {
		if place != "" && !recorded(place) {
			continue
		}
		if result.Error != "" {
			problems = append(problems, result.Peer+": "+result.Error)
		}
		out.Results = append(out.Results, result)
	}
	slices.SortFunc(out.Results, func(a, b Result) int { return strings.Compare(a.Peer, b.Peer) })
	slices.Sort(problems)
	newest := out.Newest()
	out.Next = s.nextAfter(newest, now)
	due := out.Next
	if newest.IsZero() {
		newest, due = s.Set, s.Set
	}
	if len(problems) == 0 && now.Sub(due) > grace {
		problems = append(problems, "no backup since "+newest.Format(time.RFC3339))
	}
	out.Problem = strings.Join(problems, "; ")
	return out, nil
}
