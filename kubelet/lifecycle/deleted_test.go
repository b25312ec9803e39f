package lifecycle_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/kubelet/lifecycle"
)

func TestAPodThatIsDeletedBeforeItsFirstStatusIsSeenKeepsItsContainers(t *testing.T) {
	now := time.Date(2026, 11, 1, 12, 0, 0, 0, time.UTC)
	pod := &corev1.Pod{Spec: corev1.PodSpec{RestartPolicy: corev1.RestartPolicyNever, Containers: []corev1.Container{{Name: "app"}}}}
	pod.DeletionTimestamp = &metav1.Time{Time: now}
	if got := lifecycle.New().Plan(lifecycle.Input{Pod: pod}, now).Status; got.Phase != corev1.PodFailed || len(got.ContainerStatuses) != 1 {
		t.Errorf("got %+v", got)
	}
}
