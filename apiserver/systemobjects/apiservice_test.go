package systemobjects_test

import (
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/apiserver/servertest"
)

// `kubectl delete all --all` takes it.
func TestTheServiceOfTheAPIComesBackWhenItIsDeleted(t *testing.T) {
	services := servertest.Start(t).Admin.CoreV1().Services(metav1.NamespaceDefault)
	before, err := services.Get(t.Context(), "kubernetes", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if err := services.Delete(t.Context(), before.Name, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	servertest.Eventually(t, "the Service is back at its address", func() bool {
		now, err := services.Get(t.Context(), before.Name, metav1.GetOptions{})
		return err == nil && now.Spec.ClusterIP == before.Spec.ClusterIP
	})
}
