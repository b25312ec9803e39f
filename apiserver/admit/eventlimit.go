package admit

import (
	"context"
	"errors"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/client-go/util/flowcontrol"
	"k8s.io/utils/lru"
	"sigs.k8s.io/yaml"
)

const (
	eventRateLimit   = "EventRateLimit"
	eventLimitConfig = "eventratelimit.admission.k8s.io/v1alpha1"
	eventLimitCache  = 4096
)

// EventLimit limits the rate of events that share a key: the server, a
// namespace, a user, or a source with an object. Type, QPS and Burst are
// mandatory.
type EventLimit struct {
	Type      string `json:"type"`
	QPS       int32  `json:"qps"`
	Burst     int32  `json:"burst"`
	CacheSize int32  `json:"cacheSize,omitempty"` // number of keys; 0: 4096
}

// ParseEventLimits reads upstream's configuration of EventRateLimit.
func ParseEventLimits(raw []byte) ([]EventLimit, error) {
	var c struct {
		metav1.TypeMeta `json:",inline"`

		Limits []EventLimit `json:"limits"`
	}
	if err := yaml.UnmarshalStrict(raw, &c); err != nil {
		return nil, fmt.Errorf("read event limits: %w", err)
	}
	if c.APIVersion != eventLimitConfig || c.Kind != "Configuration" {
		return nil, fmt.Errorf("event limits are a %s %s, want a Configuration of %s", c.APIVersion, c.Kind, eventLimitConfig)
	}
	if len(c.Limits) == 0 {
		return nil, errors.New("event limits: limits must not be empty")
	}
	for i, l := range c.Limits {
		if eventKeys()[l.Type] == nil {
			return nil, fmt.Errorf("event limits: limits[%d].type is %q, want Server, Namespace, User or SourceAndObject", i, l.Type)
		}
		if l.QPS <= 0 || l.Burst <= 0 || l.CacheSize < 0 {
			return nil, fmt.Errorf("event limits: limits[%d]: qps and burst must be positive, and cacheSize must not be negative", i)
		}
	}
	return c.Limits, nil
}

// eventKeys returns the functions that compute an event's key, by the type of
// the limit.
func eventKeys() map[string]func(admission.Attributes) string {
	return map[string]func(admission.Attributes) string{
		"Server":    func(admission.Attributes) string { return "" },
		"Namespace": admission.Attributes.GetNamespace,
		"User":      func(a admission.Attributes) string { return a.GetUserInfo().GetName() },
		"SourceAndObject": func(a admission.Attributes) string {
			e, ok := a.GetObject().(*corev1.Event)
			if !ok {
				return ""
			}
			o := e.InvolvedObject
			return strings.Join([]string{
				e.Source.Component, e.Source.Host, e.ReportingController, e.ReportingInstance,
				o.Kind, o.Namespace, o.Name, string(o.UID), o.APIVersion,
			}, "/")
		},
	}
}

// newEventLimiter returns the rule of the plugin EventRateLimit. It is safe for
// concurrent use.
func newEventLimiter(limits []EventLimit) func(context.Context, admission.Attributes) error {
	type bucket struct {
		EventLimit

		key   func(admission.Attributes) string
		known *lru.Cache
	}
	var buckets []bucket
	for _, l := range limits {
		size := int(l.CacheSize)
		if size == 0 {
			size = eventLimitCache
		}
		buckets = append(buckets, bucket{l, eventKeys()[l.Type], lru.New(size)})
	}
	return func(_ context.Context, a admission.Attributes) error {
		if a.GetResource().Resource != "events" || a.GetSubresource() != "" || a.IsDryRun() {
			return nil
		}
		var full []string
		for _, b := range buckets { // each of them counts the event
			key := b.key(a)
			limiter, ok := b.known.Get(key)
			if !ok { // concurrent events may both get here: one limiter replaces the other
				limiter = flowcontrol.NewTokenBucketRateLimiter(float32(b.QPS), int(b.Burst))
				b.known.Add(key, limiter)
			}
			if l, ok := limiter.(flowcontrol.RateLimiter); ok && !l.TryAccept() {
				full = append(full, fmt.Sprintf("limit reached on type %s for key %s", b.Type, key))
			}
		}
		if len(full) > 0 {
			return apierrors.NewTooManyRequestsError(strings.Join(full, ", "))
		}
		return nil
	}
}
