package gc

import (
	"strconv"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/metadata/fake"

	"skein.dev/skein/controllers/run"
)

// A dependent that names its owner wrongly must not make it absent for those
// that name it rightly: they would be deleted.
func TestAnOwnerNamedWronglyIsNotAbsentForOthers(t *testing.T) {
	gvr := schema.GroupVersionResource{Group: "apps", Version: "v1", Resource: "deployments"}
	scheme := fake.NewTestScheme()
	if err := metav1.AddMetaToScheme(scheme); err != nil {
		t.Fatal(err)
	}
	c := &Controller{metadata: fake.NewSimpleMetadataClient(scheme, &metav1.PartialObjectMetadata{
		TypeMeta:   metav1.TypeMeta{APIVersion: "apps/v1", Kind: "Deployment"},
		ObjectMeta: metav1.ObjectMeta{Namespace: "theirs", Name: "web", UID: "owner"},
	})}
	c.resetState()
	c.kinds = map[schema.GroupKind]kind{{Group: "apps", Kind: "Deployment"}: {gvr: gvr, namespaced: true}}
	ask := func(namespace, name string) ownerState {
		t.Helper()
		state, err := c.classifyOwner(t.Context(), &object{namespace: namespace}, metav1.OwnerReference{APIVersion: "apps/v1", Kind: "Deployment", Name: name, UID: "owner"})
		if err != nil {
			t.Fatal(err)
		}
		return state
	}
	for _, wrong := range [][2]string{{"theirs", "other"}, {"mine", "web"}} {
		if got := ask(wrong[0], wrong[1]); got != ownerAbsent {
			t.Errorf("%v: state %d, want absent", wrong, got)
		}
	}
	if got := ask("theirs", "web"); got != ownerSolid {
		t.Errorf("the owner itself: state %d, want solid", got)
	}
}

// After a move of the role pods may be seen before their owners.
func TestDependentsThatAreSeenBeforeTheirOwnerCostNoRequest(t *testing.T) {
	for _, size := range []int{10, 10000} {
		client := fake.NewSimpleMetadataClient(fake.NewTestScheme())
		c := &Controller{metadata: client}
		c.resetState()
		var queued []types.UID
		for i := range size {
			queued = append(queued, c.graph.putObject(&object{uid: types.UID(strconv.Itoa(i)), owners: []metav1.OwnerReference{{UID: "owner"}}})...)
		}
		c.graph.putObject(&object{uid: "owner"})
		c.markReady()
		for _, uid := range queued {
			if _, err := c.reconcile(t.Context(), run.Key{Name: string(uid)}); err != nil {
				t.Fatal(err)
			}
		}
		if len(queued) != size || len(client.Actions()) > 0 {
			t.Errorf("of %d dependents %d were queued, and took %d requests", size, len(queued), len(client.Actions()))
		}
	}
}
