package protection

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/component"
	"skein.dev/skein/controllers/run"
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

type skippingInformer struct {
	cache.SharedIndexInformer

	skipped bool
}

type skippingIndexer struct {
	cache.Indexer

	skipped bool
}

func (in skippingInformer) GetIndexer() cache.Indexer {
	return skippingIndexer{in.SharedIndexInformer.GetIndexer(), in.skipped}
}

func (x skippingIndexer) HasSkipped() bool { return x.skipped }

func TestPodsAreListedOnlyWhileTheInformerIsBehind(t *testing.T) {
	for _, row := range []struct {
		shown        string
		pods, listed int
		skipped      bool
	}{{"7", 10, 10, false}, {"7", 10000, 10, false}, {"6", 10000, 10000, false}, {"7", 10000, 10000, true}} {
		client, listed := fake.NewClientset(), 0
		client.PrependReactor("list", "pods", func(a clienttesting.Action) (bool, runtime.Object, error) {
			l := &corev1.PodList{Items: make([]corev1.Pod, min(row.pods-listed, int(a.(clienttesting.ListActionImpl).ListOptions.Limit)))}
			if listed += len(l.Items); listed < row.pods {
				l.ResourceVersion, l.Continue = "7", "more"
			}
			return true, l, nil
		})
		c := &Claims{kit: component.Kit{Client: client}, pods: skippingInformer{cache.NewSharedIndexInformer(nil, nil, 0, cache.Indexers{}), row.skipped}}
		c.pods.GetStore().Bookmark(row.shown)
		if used, err := c.isUsed(t.Context(), run.Key{Namespace: "shop", Name: "data"}); used || err != nil || listed != row.listed {
			t.Errorf("%+v: %d were listed; used %v, %v", row, listed, used, err)
		}
	}
}
