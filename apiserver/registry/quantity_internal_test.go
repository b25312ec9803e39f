package registry

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestNoVastQuantityIsStored(t *testing.T) {
	s := strategy{kind: &Kind{Kind: "Pod"}, rules: &Strategy{}}
	for text, refused := range map[string]bool{"0": false, "8Ei": false, "1e300": false, "1e999999999": true, "-1e999999999": true, "0e999999999": true} {
		q := resource.MustParse(text)
		for _, spec := range []corev1.PodSpec{
			{Containers: []corev1.Container{{Resources: corev1.ResourceRequirements{Limits: corev1.ResourceList{"cpu": q}}}}},
			{Volumes: []corev1.Volume{{VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{SizeLimit: &q}}}}},
		} {
			pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{CreationTimestamp: metav1.Now()}, Spec: spec}
			made, changed := s.Validate(t.Context(), pod), s.ValidateUpdate(t.Context(), pod, &corev1.Pod{})
			if (made != nil) != refused || (changed != nil) != refused {
				t.Errorf("%s: got %v and %v", text, made, changed)
			}
		}
	}
}
