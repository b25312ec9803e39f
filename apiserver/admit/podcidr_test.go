package admit_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apiserver/pkg/admission"

	meshv1 "skein.dev/skein/api/mesh/v1alpha1"
)

func TestAMachineHasNoPodCIDRsButItsOwn(t *testing.T) {
	c := cluster{"mesh.skein.dev/peers": {&meshv1.Peer{ObjectMeta: named("", "w1"), Spec: meshv1.PeerSpec{PodCIDRs: []string{"10.244.3.0/24"}}}}}
	for cidr, own := range map[string]bool{"10.244.3.0/24": true, "10.244.0.0/25": false} {
		for _, spec := range []corev1.NodeSpec{{PodCIDR: cidr}, {PodCIDRs: []string{"10.244.3.0/24", cidr}}} {
			n := &corev1.Node{ObjectMeta: named("", "w1"), Spec: spec}
			for _, r := range []request{{obj: n.DeepCopy()}, {obj: n, op: admission.Update, old: &corev1.Node{ObjectMeta: n.ObjectMeta}}} {
				r.user = "system:node:w1"
				if err := c.admit(t, r); own != (err == nil) || !own && !apierrors.IsForbidden(err) {
					t.Errorf("%s of %+v: got %v", r.op, spec, err)
				}
			}
		}
	}
}
