package rules

import (
	"maps"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
)

// keepResolved is for how long receivers that cannot be reached may still learn that an alert has ended.
const keepResolved = 15 * time.Minute

// alert is one series for which an alerting rule holds, or has held.
type alert struct {
	labels      labels.Labels
	annotations map[string]string
	value       float64
	activeAt    time.Time // since when it holds
	seenAt      time.Time // when it last did
	firedAt     time.Time // zero while it is pending
	resolvedAt  time.Time // zero until it has ended
}

func (a *alert) isFiring() bool { return !a.firedAt.IsZero() && a.resolvedAt.IsZero() }

func (a *alert) describeState() string {
	if a.isFiring() {
		return "firing"
	}
	return "pending"
}

// alerts are those of one rule.
type alerts map[labels.Labels]*alert

// advanceStates moves the alerts on by one evaluation, as Prometheus does: holding are those that it has found.
// One that is partial ends none.
func (all alerts) advanceStates(r *rule, holding []*alert, now time.Time, isPartial bool) {
	for _, a := range holding {
		if before := all[a.labels]; before != nil && before.resolvedAt.IsZero() {
			a.activeAt, a.firedAt = before.activeAt, before.firedAt
		}
		if a.firedAt.IsZero() && now.Sub(a.activeAt) >= time.Duration(r.For) {
			a.firedAt = now
		}
		a.seenAt, all[a.labels] = now, a
	}
	for ls, a := range all {
		switch {
		case isPartial || a.seenAt.Equal(now):
		case a.firedAt.IsZero() || !a.resolvedAt.IsZero() && now.Sub(a.resolvedAt) > keepResolved:
			delete(all, ls)
		case a.resolvedAt.IsZero() && now.Sub(a.seenAt) >= time.Duration(r.KeepFiringFor):
			a.resolvedAt = now
		}
	}
}

// list returns the alerts by their labels.
func (all alerts) list() []*alert {
	return slices.SortedFunc(maps.Values(all), func(a, b *alert) int { return labels.Compare(a.labels, b.labels) })
}
