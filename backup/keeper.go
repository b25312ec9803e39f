package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"filippo.io/age"
	"k8s.io/apiserver/pkg/storage/value"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/role"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/api/store"
	"skein.dev/skein/internal/lib/backoff"
)

// Roles tells which peers hold the roles of the mesh.
type Roles interface {
	// Assignments returns the holder of each role, as this replica knows it.
	Assignments() []role.Assignment
	// RoleChanged returns a channel that is closed at the next change.
	RoleChanged() <-chan struct{}
}

// Config configures a [Keeper]. All fields but Open, Failed and Log are mandatory.
type Config struct {
	Self   member.Name
	Store  store.Store
	Roles  Roles
	Sealer value.Transformer // encrypts the schedule in the store
	// Cluster and Incarnation are the mesh's, Continues the incarnations before it.
	Cluster, Incarnation string
	Continues            []string
	// Write writes a backup in plain.
	Write func(ctx context.Context, w io.Writer) error
	// Open opens a place; nil: [Target.Open].
	Open func(Target) (Place, error)
	// Failed is told why a backup failed; may be nil.
	Failed func(err error)
	Log    *slog.Logger
}

// Keeper makes the backups that are this peer's to make. Those for a store that all peers
// share are made by the holder of the controllers' role, so by one at a time; should an old
// holder not know yet that it is none any more, there is a backup too many, each of them
// whole. A directory is on one machine, and what is in it dies with that: so each peer makes
// a backup of its own replica in its own. The holder does that first, and the others look
// whether the directory has its backup already: then they share it, as over NFS.
type Keeper struct {
	Config

	records records
	setAt   int64            // the schedule that the fields below are about
	retryAt time.Time        // no backup is made before
	pause   *backoff.Backoff // after the next backup, at least
}

const (
	// yield is how much later than the holder of the role the others make their backups.
	yield = time.Minute
	// The pauses after failures.
	firstPause, longestPause = time.Minute, 30 * time.Minute
	// lookAgain bounds a wait: somebody may set the clock.
	lookAgain = 10 * time.Minute
	// longestRun is how long one backup may take.
	longestRun = 2 * time.Hour
)

// NewKeeper returns a keeper; nothing happens before Run.
func NewKeeper(c Config) *Keeper {
	if c.Open == nil {
		c.Open = Target.Open
	}
	if c.Failed == nil {
		c.Failed = func(error) {}
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return &Keeper{Config: c, records: records{c.Store, c.Sealer}, pause: backoff.New(firstPause, longestPause)}
}

// Run makes backups until ctx ends. Without a schedule it only waits for one.
func (k *Keeper) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		if err := k.followSchedule(ctx); err != nil && !errors.Is(err, store.ErrCompacted) && ctx.Err() == nil {
			k.Log.DebugContext(ctx, "cannot run the backup schedule, trying again", "err", err)
			_ = sleep.For(ctx, time.Second)
		}
	}
	return nil
}

// followSchedule makes backups when they are due, and looks again whenever schedule, results
// or roles have changed.
func (k *Keeper) followSchedule(ctx context.Context) error {
	w, err := k.Store.Watch(recordKeys, false, k.Store.Local().Revision())
	if err != nil {
		return err
	}
	var watching sync.WaitGroup
	defer watching.Wait()
	defer w.Close()
	changed, ended := make(chan struct{}, 1), make(chan error, 1)
	watching.Go(func() {
		for {
			if _, _, err := w.Next(ctx, true); err != nil {
				ended <- err
				return
			}
			select {
			case changed <- struct{}{}:
			default:
			}
		}
	})
	for {
		roleChanged := k.Roles.RoleChanged()
		wait, err := k.makeDue(ctx)
		if err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case err := <-ended:
			return err
		case <-changed:
		case <-roleChanged:
		case <-time.After(wait):
		}
	}
}

// makeDue makes a backup if it is time, and returns how long nothing is to be done.
func (k *Keeper) makeDue(ctx context.Context) (wait time.Duration, err error) {
	if !k.Store.Verified() {
		return time.Second, nil // what the replica says may be old
	}
	view := k.Store.Local()
	s, err := k.records.readSchedule(ctx, view)
	if err != nil || s == nil {
		return math.MaxInt64, err
	}
	results, err := readResults(view, s)
	if err != nil {
		return 0, err
	}
	fence := k.heldFence()
	place := string(k.Self)
	if s.Shared() {
		if place = ""; fence == nil {
			return math.MaxInt64, nil // another peer's; a change of the role ends the wait
		}
	}
	if s.SetAt != k.setAt {
		k.setAt, k.retryAt = s.SetAt, time.Time{}
		k.pause.Reset()
	}
	last, now := results[place], time.Now()
	due := s.nextAfter(last.Created, now)
	wait = max(due.Sub(now), time.Until(k.retryAt))
	if fence == nil && !anyDone(results, due) {
		wait = max(wait, latestOf(due, s.Set).Add(yield).Sub(now))
	}
	if wait > 0 {
		return min(wait, lookAgain), nil
	}
	next := k.makeBackup(ctx, s, last, due)
	if ctx.Err() != nil {
		return 0, ctx.Err()
	}
	if !s.Shared() {
		fence = nil // the directory is this peer's, whoever leads
	}
	return 0, k.records.writeResult(ctx, place, next, fence)
}

// heldFence returns the fence of the controllers' role if this peer holds it, else nil.
func (k *Keeper) heldFence() *role.Fence {
	for _, a := range k.Roles.Assignments() {
		if a.Role == role.Controllers && a.Holder == string(k.Self) {
			return &role.Fence{Role: a.Role, Epoch: a.Epoch}
		}
	}
	return nil
}

// anyDone reports whether a peer has made the backup that is due, or has tried.
func anyDone(results map[string]Result, due time.Time) bool {
	for _, r := range results {
		if r.Error != "" || !r.Created.Before(due) {
			return true
		}
	}
	return false
}

func latestOf(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// makeBackup makes the backup that is due and returns what is to be on record of its place.
func (k *Keeper) makeBackup(ctx context.Context, s *Schedule, last Result, due time.Time) Result {
	ctx, cancel := context.WithTimeout(ctx, longestRun)
	defer cancel()
	next := Result{Peer: string(k.Self), SetAt: s.SetAt}
	made, kept, err := k.tryBackup(ctx, s, due)
	pause := k.pause.NextExact()
	k.retryAt = time.Now().Add(pause) // after a success, too: it may be impossible to write that down
	if made != nil {
		next.Backup, next.Created, next.Bytes = made.String(), made.Created, made.Size
	} else {
		next.Backup, next.Created, next.Bytes, next.Kept = last.Backup, last.Created, last.Bytes, last.Kept
	}
	if !s.Shared() && kept != nil {
		SortNewestFirst(kept)
		next.Kept = kept[:min(len(kept), maxListed)]
	}
	if err == nil {
		k.pause.Reset()
		return next
	}
	k.Log.WarnContext(ctx, "a backup failed", "location", s.Location, "err", err, "retryAfter", pause)
	k.Failed(err)
	next.Error, next.Since = describeError(err), last.Since
	if last.Error == "" {
		next.Since = time.Now().UTC().Truncate(time.Second)
	}
	return next
}

// maxListed bounds the list of a directory's backups on record.
const maxListed = 100

// tryBackup makes a backup, and then removes old ones; it returns it with all that there are
// then. With an error it does so if only the removal has failed.
func (k *Keeper) tryBackup(ctx context.Context, s *Schedule, due time.Time) (made *Kept, kept []Kept, err error) {
	place, err := k.Open(s.Target)
	if err != nil {
		return nil, nil, err
	}
	to, err := age.ParseX25519Recipient(s.Recipient)
	if err != nil {
		return nil, nil, fmt.Errorf("recipient: %w", err)
	}
	view, err := k.Store.Current(ctx)
	if err != nil {
		return nil, nil, err
	}
	made = &Kept{Name: Name{
		Cluster: shortenID(k.Cluster), Incarnation: shortenID(k.Incarnation), Created: time.Now().UTC().Truncate(time.Second),
		Revision: int64(view.Revision()), Peer: string(k.Self),
	}}
	if !s.Shared() {
		others, err := place.List(ctx)
		if err != nil {
			return nil, nil, err
		}
		if i := slices.IndexFunc(others, func(o Kept) bool { return coversDue(o.Name, made.Name, s, due) }); i >= 0 {
			found := others[i]
			return &found, others, nil // its maker deletes the old ones
		}
	}
	if err := place.RemoveParts(ctx, func(name string, begun time.Time) bool { return isAbandoned(name, begun, made.Name) }); err != nil {
		k.Log.DebugContext(ctx, "cannot clean up after interrupted backups", "err", err)
	}
	write := func(w io.Writer) error { return k.Write(ctx, w) }
	made.Size, err = Keep(ctx, place, made.String(), func(w io.Writer) error { return Seal(w, to, write) })
	if err != nil {
		return nil, nil, err
	}
	kept, err = k.removeSurplus(ctx, place, made.Name, s.Keep)
	return made, kept, err
}

// coversDue reports whether a backup that another peer has made in the same directory is the one
// that is due, and own need not be made.
func coversDue(other, own Name, s *Schedule, due time.Time) bool {
	return other.Cluster == own.Cluster && other.Incarnation == own.Incarnation && other.Peer != own.Peer &&
		other.Revision >= s.SetAt && !other.Created.Before(due) && !other.Created.After(own.Created.Add(clockStep))
}

// isAbandoned reports whether nobody writes a backup any more that is not finished: its peer
// is this one, which writes one at a time, or it was begun long ago.
func isAbandoned(name string, begun time.Time, own Name) bool {
	n, ok := ParseName(name)
	return ok && n.Cluster == own.Cluster && (n.Peer == own.Peer || own.Created.Sub(begun) > 2*longestRun)
}

// describeError returns the error with what can be done about it.
func describeError(err error) string {
	return strings.Join(append([]string{err.Error()}, hint.Of(err)...), ": ")
}

// removeSurplus removes old backups and returns what is left.
func (k *Keeper) removeSurplus(ctx context.Context, place Place, made Name, keep int) ([]Kept, error) {
	all, err := place.List(ctx)
	if err != nil {
		return nil, err
	}
	var continues []string
	for _, id := range k.Continues {
		continues = append(continues, shortenID(id))
	}
	var errs []error
	for _, old := range chooseSurplus(all, made, continues, keep) {
		if err := place.Remove(ctx, old.String()); err != nil {
			errs = append(errs, err)
			continue
		}
		all = slices.DeleteFunc(all, func(k Kept) bool { return k == old })
	}
	if err := errors.Join(errs...); err != nil {
		return all, fmt.Errorf("remove old backups: %w", err)
	}
	return all, nil
}
