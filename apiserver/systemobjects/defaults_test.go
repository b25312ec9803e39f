package systemobjects_test

import (
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/apiserver/servertest"
)

func TestANewClusterHasTheUsualObjects(t *testing.T) {
	f := servertest.Start(t)
	c := f.Admin
	cidr, err := c.NetworkingV1().ServiceCIDRs().Get(t.Context(), "kubernetes", metav1.GetOptions{})
	if err != nil || len(cidr.Spec.CIDRs) == 0 || len(cidr.Status.Conditions) != 1 {
		t.Errorf("the range of services is %v (%v)", cidr, err)
	}
	class, err := c.SchedulingV1().PriorityClasses().Get(t.Context(), "system-node-critical", metav1.GetOptions{})
	if err != nil || class.Value != 2000001000 {
		t.Errorf("the highest priority is %v (%v)", class, err)
	}
	served, err := c.NetworkingV1().IngressClasses().Get(t.Context(), "skein", metav1.GetOptions{})
	if err != nil || served.Spec.Controller != "skein.dev/ingress" || len(served.Annotations) > 0 {
		t.Errorf("the class of the peers' Ingresses is %v (%v)", served, err)
	}
}
