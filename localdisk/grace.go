package localdisk

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const (
	// parameterGrace of a StorageClass is for how long the volume of a deleted claim is kept.
	parameterGrace = "deletionGracePeriod"
	// annotationGrace is that period on the PersistentVolume, which may outlive its class.
	annotationGrace = DriverName + "/deletion-grace-period"
	// annotationDeleteAfter tells users when the period of a Released volume ends. It is not read.
	annotationDeleteAfter = DriverName + "/delete-after"

	defaultGrace = 24 * time.Hour
	// leastWatched is for how long a provisioner must itself have seen a volume Released before the
	// period counts as over. A clock that steps, or a restored backup, then leaves time to act.
	leastWatched = time.Hour
)

// parseGrace reads a grace period.
func parseGrace(text string) (time.Duration, error) {
	d, err := time.ParseDuration(text)
	if err != nil || d < 0 {
		return 0, fmt.Errorf("parameter %s %q: want a duration such as 72h or 30m, or 0", parameterGrace, text)
	}
	return d, nil
}

// chooseGrace returns the annotation of a claim's new volume, "" for the default. A generic
// ephemeral volume is meant to end with its pod.
func chooseGrace(c *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) string {
	if owner := metav1.GetControllerOf(c); owner != nil && owner.APIVersion == "v1" && owner.Kind == "Pod" {
		return "0"
	}
	return class.Parameters[parameterGrace]
}

// graceOf returns the volume's grace period.
func graceOf(pv *corev1.PersistentVolume) time.Duration {
	d, err := parseGrace(pv.Annotations[annotationGrace])
	if err != nil {
		return defaultGrace
	}
	return d
}

// releasedAt returns when a Released volume lost its claim. Without a record of that, it is fallback.
func releasedAt(pv *corev1.PersistentVolume, fallback time.Time) time.Time {
	if at := pv.Status.LastPhaseTransitionTime; at != nil {
		return at.Time
	}
	return fallback
}

// computeGraceLeft returns for how long a Released volume is still kept that was first seen so at seen.
func computeGraceLeft(pv *corev1.PersistentVolume, seen, now time.Time) time.Duration {
	grace := graceOf(pv)
	if grace == 0 || pv.DeletionTimestamp != nil {
		return 0
	}
	return max(releasedAt(pv, seen).Add(grace).Sub(now), min(grace, leastWatched)-now.Sub(seen), 0)
}

// isDisposable reports whether the volume is to be deleted with its data, now or after its grace
// period: its policy is Delete, and its claim is gone or somebody has deleted the volume itself.
func isDisposable(pv *corev1.PersistentVolume) bool {
	if pv.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimDelete || pv.Annotations[provisionedBy] != DriverName || handleOf(pv) == "" {
		return false
	}
	if pv.DeletionTimestamp != nil {
		return pv.Status.Phase == corev1.VolumeReleased || pv.Status.Phase == corev1.VolumeAvailable
	}
	// Without a UID it is offered again, and its phase is about to say so.
	return pv.Status.Phase == corev1.VolumeReleased && pv.Spec.ClaimRef != nil && pv.Spec.ClaimRef.UID != ""
}

// isClaimedAgain reports whether c, the claim with the name that the volume refers to, is taking
// the volume back. The volume's phase lags behind that.
func isClaimedAgain(pv *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) bool {
	if c.UID == pv.Spec.ClaimRef.UID {
		return c.Spec.VolumeName == "" || c.Spec.VolumeName == pv.Name
	}
	return c.Spec.VolumeName == pv.Name && pv.DeletionTimestamp == nil
}
