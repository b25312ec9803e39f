package autoscale

import (
	"math"
	"slices"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	"k8s.io/utils/ptr"
)

// historyTime is the longest window that the API accepts.
const historyTime = time.Hour

// Tolerances are the deviations from the target, as fractions of it, within
// which nothing is scaled.
type Tolerances struct{ Up, Down float64 }

// TolerancesOf returns an autoscaler's own tolerances (KEP-4951), or the
// default one.
func TolerancesOf(b *autoscalingv2.HorizontalPodAutoscalerBehavior, defaultTolerance float64) Tolerances {
	of := func(r *autoscalingv2.HPAScalingRules) float64 {
		if r == nil || r.Tolerance == nil {
			return defaultTolerance
		}
		return r.Tolerance.AsApproximateFloat64()
	}
	if b == nil {
		return Tolerances{Up: defaultTolerance, Down: defaultTolerance}
	}
	return Tolerances{Up: of(b.ScaleUp), Down: of(b.ScaleDown)}
}

func (t Tolerances) containsRatio(ratio float64) bool { return 1-t.Down <= ratio && ratio <= 1+t.Up }

// Reason is the reason of a condition, with its message.
type Reason struct{ Name, Message string }

// Decision is the number of replicas that an autoscaler's behavior allows.
type Decision struct {
	Replicas   int32
	Stabilized Reason // of the condition AbleToScale
	Limit      Reason // of the condition ScalingLimited
	IsLimited  bool
}

// timedCount is a number of pods with its time.
type timedCount struct {
	at time.Time
	n  int32
}

// History holds an autoscaler's recommendations and changes of the last hour, by
// which stabilization windows and scaling policies are judged.
type History struct {
	// ScaleDownWindow is the stabilization window for scaling down where the autoscaler sets
	// none; scaling up has none by default.
	ScaleDownWindow time.Duration

	recommendations []timedCount
	changes         []timedCount // pods added; negative: removed
}

// Begin starts an empty history with the present size, so that neither a new
// autoscaler nor a controller that has just taken over scales down at once.
func (h *History) Begin(current int32, now time.Time) {
	if len(h.recommendations) == 0 {
		h.recommendations = []timedCount{{now, current}}
	}
}

// RecordScale adds a change to the history.
func (h *History) RecordScale(from, to int32, now time.Time) {
	h.changes = append(dropExpired(h.changes, now), timedCount{now, to - from})
}

func dropExpired(list []timedCount, now time.Time) []timedCount {
	return slices.DeleteFunc(list, func(x timedCount) bool { return now.Sub(x.at) >= historyTime })
}

// Decide records what the metrics ask for, and limits it by the autoscaler's
// stabilization windows, then its scaling policies and bounds (KEP-853). The spec
// has its defaults, and current is within its bounds.
func (h *History) Decide(spec *autoscalingv2.HorizontalPodAutoscalerSpec, current, asked int32, now time.Time) Decision {
	h.recommendations = append(dropExpired(h.recommendations, now), timedCount{now, asked})
	var stable, slowest, fastest int32
	if b := spec.Behavior; b != nil && b.ScaleUp != nil && b.ScaleDown != nil {
		lowest, _ := h.rangeWithin(windowOf(b.ScaleUp, 0), now)
		_, highest := h.rangeWithin(windowOf(b.ScaleDown, h.ScaleDownWindow), now)
		stable = min(max(current, lowest), highest)
		slowest, fastest = current-h.allowedChange(b.ScaleDown, -1, current, now), roundUp(float64(current)+float64(h.allowedChange(b.ScaleUp, 1, current, now)))
	} else { // as before there was a behavior: to the double, or to four, in each round
		_, stable = h.rangeWithin(h.ScaleDownWindow, now)
		fastest = roundUp(max(2*float64(current), 4))
	}
	least := ptr.Deref(spec.MinReplicas, 1)
	d := Decision{Replicas: min(max(stable, slowest, least), fastest, spec.MaxReplicas)}
	d.IsLimited = d.Replicas != stable
	switch {
	case stable == asked:
		d.Stabilized = Reason{"ReadyForNewScale", "recommended size matches current size"}
	case stable < asked:
		d.Stabilized = Reason{"ScaleUpStabilized", "recent recommendations were lower than current one, applying the lowest recent recommendation"}
	default:
		d.Stabilized = Reason{"ScaleDownStabilized", "recent recommendations were higher than current one, applying the highest recent recommendation"}
	}
	switch {
	case !d.IsLimited:
		d.Limit = Reason{"DesiredWithinRange", "the desired count is within the acceptable range"}
	case d.Replicas < stable && d.Replicas == spec.MaxReplicas:
		d.Limit = Reason{"TooManyReplicas", "the desired replica count is more than the maximum replica count"}
	case d.Replicas < stable:
		d.Limit = Reason{"ScaleUpLimit", "the desired replica count is increasing faster than the maximum scale rate"}
	case d.Replicas == least:
		d.Limit = Reason{"TooFewReplicas", "the desired replica count is less than the minimum replica count"}
	default:
		d.Limit = Reason{"ScaleDownLimit", "the desired replica count is decreasing faster than the maximum scale rate"}
	}
	return d
}

func windowOf(r *autoscalingv2.HPAScalingRules, otherwise time.Duration) time.Duration {
	if r.StabilizationWindowSeconds == nil {
		return otherwise
	}
	return time.Duration(*r.StabilizationWindowSeconds) * time.Second
}

// rangeWithin returns the lowest and highest of the newest recommendation and those
// within the window.
func (h *History) rangeWithin(window time.Duration, now time.Time) (lowest, highest int32) {
	lowest = h.recommendations[len(h.recommendations)-1].n
	highest = lowest
	for _, r := range h.recommendations {
		if now.Sub(r.at) < window {
			lowest, highest = min(lowest, r.n), max(highest, r.n)
		}
	}
	return lowest, highest
}

// allowedChange returns by how many pods the selected policy lets the number move
// now, upwards if direction is 1 and downwards if it is -1.
func (h *History) allowedChange(r *autoscalingv2.HPAScalingRules, direction float64, current int32, now time.Time) int32 {
	choice := ptr.Deref(r.SelectPolicy, autoscalingv2.MaxChangePolicySelect)
	if choice == autoscalingv2.DisabledPolicySelect || len(r.Policies) == 0 {
		return 0
	}
	var allowed []float64
	for _, p := range r.Policies {
		start := float64(current) // of the policy's period
		for _, c := range h.changes {
			if now.Sub(c.at) < time.Duration(p.PeriodSeconds)*time.Second {
				start -= float64(c.n)
			}
		}
		limit := start + direction*float64(p.Value)
		if p.Type == autoscalingv2.PercentScalingPolicy { // rounded away from the start, or few pods would never change
			limit = direction * math.Ceil(direction*start*(1+direction*float64(p.Value)/100))
		}
		allowed = append(allowed, direction*(limit-float64(current)))
	}
	if choice == autoscalingv2.MinChangePolicySelect {
		return roundUp(slices.Min(allowed))
	}
	return roundUp(slices.Max(allowed))
}
