package protection

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestAPodKeepsItsClaimsUntilItsNodeIsDone(t *testing.T) {
	named := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "p-v"}}
	ofPod := corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{}}
	failed := func(p *corev1.Pod) { p.Status.Phase = corev1.PodFailed }
	unscheduled := func(p *corev1.Pod) { p.Spec.NodeName = "" }
	ending := func(grace int64) func(*corev1.Pod) {
		return func(p *corev1.Pod) { p.DeletionTimestamp, p.DeletionGracePeriodSeconds = new(metav1.Now()), &grace }
	}
	for _, c := range []struct {
		name   string
		volume corev1.VolumeSource
		edit   func(*corev1.Pod)
		want   bool
	}{
		{"a pod that has failed may still be mounted", named, failed, true},
		{"a pod that is being stopped", named, ending(30), true},
		{"a pod that was never on a node", named, unscheduled, false},
		{"the volume of a pod that is being stopped", ofPod, ending(30), true},
		{"the volume of a pod that has failed", ofPod, failed, true},
		{"the volume of a pod that is shut down", ofPod, ending(0), false},
		{"another claim", corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}, failed, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "p"}, Spec: corev1.PodSpec{
				NodeName: "n", Volumes: []corev1.Volume{{Name: "v", VolumeSource: c.volume}},
			}}
			c.edit(p)
			if got := keepsClaim(p, "p-v"); got != c.want {
				t.Errorf("the claim is kept: %v, want %v", got, c.want)
			}
		})
	}
}
