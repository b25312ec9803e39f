package admit_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apiserver/pkg/admission"

	meshv1 "skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/peerid"
)

func TestAMachineThatLeavesDoesNotRegisterItsNodeAgain(t *testing.T) {
	c := cluster{meshv1.SchemeGroupVersion.Group + "/peers": {
		&meshv1.Peer{ObjectMeta: named("", "stays")}, &meshv1.Peer{ObjectMeta: named("", "leaves"), Spec: meshv1.PeerSpec{Leaving: true}},
	}}
	worker := []string{peerid.WorkersGroup}
	for rule, row := range map[string]struct {
		node   string
		groups []string
		may    bool
	}{
		"a worker":                            {"stays", worker, true},
		"a worker that leaves":                {"leaves", worker, false},
		"a full peer that leaves":             {"leaves", nil, false},
		"a worker whose record has just gone": {"gone", worker, false},
		"a kubelet that is not ours":          {"other", nil, true},
	} {
		r := request{user: "system:node:" + row.node, groups: row.groups, obj: &corev1.Node{ObjectMeta: named("", row.node)}}
		if err := c.admit(t, r); row.may && err != nil || !row.may && !apierrors.IsForbidden(err) {
			t.Errorf("%s registers: %v", rule, err)
		}
		r.op, r.sub, r.old = admission.Update, "status", r.obj
		if err := c.admit(t, r); err != nil {
			t.Errorf("%s reports: %v", rule, err)
		}
	}
}
