// Package legacytoken has the marks by which the API server and the cleaner of service account
// tokens in Secrets tell each other of their use (KEP-2799).
//
// Its invariant: all dates are days of UTC, so a token costs at most one write a day.
package legacytoken

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
)

const (
	// LastUsedLabel has the day on which the token in a Secret was last shown.
	LastUsedLabel = "kubernetes.io/legacy-token-last-used"
	// InvalidSinceLabel has the day from which on the token in a Secret is refused.
	InvalidSinceLabel = "kubernetes.io/legacy-token-invalid-since"
	// TrackingConfigMap in kube-system has under SinceKey the day from which on uses are noted.
	TrackingConfigMap = "kube-apiserver-legacy-service-account-token-tracking"
	// SinceKey is the key of that day.
	SinceKey = "since"
)

// FormatDay returns the day of t as the marks have it.
func FormatDay(t time.Time) string { return t.UTC().Format(time.DateOnly) }

// EndOfDay returns the first moment after a day; false if the text is none.
func EndOfDay(day string) (time.Time, bool) {
	begin, err := time.Parse(time.DateOnly, day)
	return begin.AddDate(0, 0, 1), err == nil
}

// IsGenerated reports whether an account lists the Secret, as it did with those that Kubernetes
// made by itself before 1.24. Only these are ever cleaned up.
func IsGenerated(account *corev1.ServiceAccount, secret string) bool {
	return slices.ContainsFunc(account.Secrets, func(r corev1.ObjectReference) bool { return r.Name == secret })
}
