package backup

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"filippo.io/age"
	"github.com/robfig/cron/v3"

	"skein.dev/skein/api/hint"
)

// Path is the API path of the schedule: GET returns a [State], PUT takes a [Schedule] and
// DELETE ends backups; both return the State then.
const Path = "/mesh/v1/backup-schedule"

// KeptPath answers GET with the backups in the schedule's place: a list of [Located], the
// newest first. Those in directories are on record since each peer's last backup.
const KeptPath = "/mesh/v1/backups"

// Schedule says when backups are made, where and for whom. It is replicated state.
type Schedule struct {
	Target

	// Cron is a cron expression in UTC, or "@every" and a duration.
	Cron string `json:"cron"`
	// Keep is how many backups are kept in a place.
	Keep int `json:"keep"`
	// Recipient is the public key that backups are sealed for.
	Recipient string `json:"recipient"`
	// SetAt is the revision at which the schedule was set, and Set the time; what was done
	// for another one does not count.
	SetAt int64     `json:"setAt,omitempty"`
	Set   time.Time `json:"set,omitzero"`
}

// Result is how it goes with the backups of one place.
type Result struct {
	// Peer made the newest backup, or tried to last.
	Peer string `json:"peer"`
	// Backup is the name of the newest one, empty before the first.
	Backup  string    `json:"backup,omitempty"`
	Created time.Time `json:"created,omitzero"`
	Bytes   int64     `json:"bytes,omitempty"`
	// Kept are the newest backups in the peer's directory; those in a bucket it lists itself.
	Kept []Kept `json:"kept,omitempty"`
	// Error is why the last attempt failed; Since is when it began to fail.
	Error string    `json:"error,omitempty"`
	Since time.Time `json:"since,omitzero"`
	// SetAt is that of the schedule.
	SetAt int64 `json:"setAt,omitempty"`
}

// State is the schedule and what has become of it.
type State struct {
	// Schedule is nil if no backups are made. It comes without the store's credentials.
	Schedule *Schedule `json:"schedule,omitempty"`
	// Next is when the next backup is due.
	Next time.Time `json:"next,omitzero"`
	// Results has one entry for a place that all peers share, else one for each peer.
	Results []Result `json:"results,omitempty"`
	// Problem is why there is no backup as new as there should be; empty if there is.
	Problem string `json:"problem,omitempty"`
}

// Newest returns when the newest backup was made, the zero time before the first.
func (s State) Newest() (t time.Time) {
	for _, r := range s.Results {
		t = latestOf(t, r.Created)
	}
	return t
}

// Check fails if the schedule cannot be carried out.
func (s *Schedule) Check(now time.Time) error {
	if s.Keep < 1 {
		return errors.New("keep: at least one backup must be kept")
	}
	if _, err := age.ParseX25519Recipient(s.Recipient); err != nil {
		return fmt.Errorf("recipient: %w", err)
	}
	if _, err := s.Open(); err != nil {
		return err
	}
	if s.SessionToken != "" {
		return hint.Add(errors.New("the object store's credentials are temporary"), "create long-lived credentials for the cluster, with only the permissions that it needs")
	}
	times, err := cron.ParseStandard(s.Cron)
	if err != nil {
		return hint.Add(fmt.Errorf("schedule %q: %w", s.Cron, err), `minute hour day month weekday, such as "30 3 * * *" for each day at 03:30 UTC`)
	}
	first := times.Next(now.UTC())
	if first.IsZero() {
		return fmt.Errorf("schedule %q: there is no such day", s.Cron)
	}
	if times.Next(first).Sub(first) < time.Minute {
		return fmt.Errorf("schedule %q: at most one backup a minute is allowed", s.Cron)
	}
	return nil
}

// clockStep is how far ahead of this machine's clock the time of a backup may be.
const clockStep = time.Minute

// nextAfter returns when the next backup is due after one of that time, the zero time for at
// once: there is none yet, or it is from a time that this machine's clock has not reached.
func (s *Schedule) nextAfter(last, now time.Time) time.Time {
	times, err := cron.ParseStandard(s.Cron)
	if err != nil || last.IsZero() || last.After(now.Add(clockStep)) {
		return time.Time{}
	}
	return times.Next(last.UTC())
}

// chooseSurplus returns which of the backups in a place are to be deleted now that made is
// there and whole: the oldest ones beyond keep that belong to its cluster, or to incarnations
// that this one continues. Those of a cluster that lives beside this one are not ours.
func chooseSurplus(all []Kept, made Name, continues []string, keep int) []Kept {
	var ours []Kept
	for _, k := range all {
		if k.Peer != made.Peer && k.Incarnation == made.Incarnation && compareAge(k.Name, made) < 0 {
			continue // made at the same time: its peer is about to delete this one
		}
		if k.Name != made && k.Cluster == made.Cluster && (k.Incarnation == made.Incarnation || slices.Contains(continues, k.Incarnation)) {
			ours = append(ours, k)
		}
	}
	SortNewestFirst(ours)
	return ours[min(len(ours), keep-1):]
}
