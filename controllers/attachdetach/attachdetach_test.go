package attachdetach_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/tools/events"

	"skein.dev/skein/api/component"
	"skein.dev/skein/controllers/attachdetach"
	"skein.dev/skein/controllers/fakeapi"
	"skein.dev/skein/controllers/run"
)

// claimed returns a volume with its claim, which has the volume's name.
func claimed(namespace, handle string) (*corev1.PersistentVolume, *corev1.PersistentVolumeClaim) {
	v, uid := volume(handle), types.UID("uid-"+handle)
	v.Spec.ClaimRef = &corev1.ObjectReference{Namespace: namespace, Name: v.Name, UID: uid}
	return v, &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: v.Name, UID: uid},
		Spec:       corev1.PersistentVolumeClaimSpec{VolumeName: v.Name}, Status: corev1.PersistentVolumeClaimStatus{Phase: corev1.ClaimBound},
	}
}

// Where another has it attached, the owner of a volume cannot use it.
func TestNobodyHasTheVolumeOfAnotherAttached(t *testing.T) {
	theirs, theirClaim := claimed("victim", "theirs")
	own, ownClaim := claimed("evil", "own")
	pending, bound := theirClaim.DeepCopy(), theirClaim.DeepCopy() // by their name alone
	pending.Namespace, pending.Name, pending.UID, pending.Status.Phase = "evil", "pending", "uid-pending", corev1.ClaimPending
	bound.Namespace, bound.Name, bound.UID = "evil", "bound", "uid-bound"
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "evil", Name: "p"}, Spec: corev1.PodSpec{NodeName: "n"}}
	for _, claim := range []string{pending.Name, bound.Name, ownClaim.Name} {
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: claim, VolumeSource: corev1.VolumeSource{
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim},
		}})
	}
	client := fakeapi.New(t, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}}, theirs, theirClaim, own, ownClaim, pending, bound, pod)
	factory := informers.NewSharedInformerFactory(client, 0)
	c, err := attachdetach.New(component.Kit{Client: client, Informers: factory}, attachdetach.Options{})
	if err != nil {
		t.Fatal(err)
	}
	factory.Start(t.Context().Done())
	factory.WaitForCacheSync(t.Context().Done())
	if _, err := c.Reconcile(t.Context(), run.Key{Name: "n"}); err != nil {
		t.Fatal(err)
	}
	list, err := client.StorageV1().VolumeAttachments().List(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for i := range list.Items {
		got = append(got, *list.Items[i].Spec.Source.PersistentVolumeName)
	}
	if !slices.Equal(got, []string{own.Name}) {
		t.Errorf("attached: %q", got)
	}
}

func TestAPodIsToldOfAnAttacherThatSaysNothing(t *testing.T) {
	v, claim := claimed("team", "data")
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "team", Name: "p"}, Spec: corev1.PodSpec{NodeName: "n", Volumes: []corev1.Volume{{
		VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim.Name}},
	}}}}
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}}
	for age, wantEvents := range map[time.Duration]int{0: 0, time.Hour: 1} {
		a := attachdetach.Decide("n", attachdetach.Node{Object: node, Wanted: []*corev1.PersistentVolume{v}}).Attach[0]
		a.CreationTimestamp.Time = time.Now().Add(-age)
		client, recorder := fake.NewClientset(node, v, claim, pod, a), events.NewFakeRecorder(8)
		factory := informers.NewSharedInformerFactory(client, 0)
		c, err := attachdetach.New(component.Kit{Client: client, Informers: factory, Recorder: recorder}, attachdetach.Options{})
		if err != nil {
			t.Fatal(err)
		}
		factory.Start(t.Context().Done())
		factory.WaitForCacheSync(t.Context().Done())
		after, err := c.Reconcile(t.Context(), run.Key{Name: "n"})
		if err != nil || len(recorder.Events) != wantEvents || (after > 0) != (wantEvents == 0) {
			t.Errorf("after %v: %d events, want %d; again after %v; error %v", age, len(recorder.Events), wantEvents, after, err)
		}
	}
}

// Whether a volume is attached at all is its driver's choice.
func TestADriverThatChangesWakesTheNodesWithClaims(t *testing.T) {
	factory := informers.NewSharedInformerFactory(fake.NewClientset(), 0)
	c, err := attachdetach.New(component.Kit{Informers: factory}, attachdetach.Options{})
	pod := &corev1.Pod{Spec: corev1.PodSpec{NodeName: "n", Volumes: []corev1.Volume{{
		VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}},
	}}}}
	if err = errors.Join(err, factory.Core().V1().Pods().Informer().GetStore().Add(pod)); err != nil {
		t.Fatal(err)
	}
	drivers := slices.IndexFunc(c.Reads, func(s run.Source) bool {
		return s.Informer.GetStore() == factory.Storage().V1().CSIDrivers().Informer().GetStore()
	})
	if got := c.Reads[drivers].Keys(nil); !slices.Equal(got, []run.Key{{Name: "n"}}) {
		t.Errorf("woken: %v", got)
	}
}

// After a relist a claim may show as bound before its volume does.
func TestAVolumeWakesTheNodesOfItsClaim(t *testing.T) {
	factory := informers.NewSharedInformerFactory(fake.NewClientset(), 0)
	c, err := attachdetach.New(component.Kit{Informers: factory}, attachdetach.Options{})
	v, claim := claimed("team", "data")
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "team"}, Spec: corev1.PodSpec{NodeName: "n", Volumes: []corev1.Volume{{
		VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim.Name}},
	}}}}
	core := factory.Core().V1()
	if err = errors.Join(err, core.Pods().Informer().GetStore().Add(pod), core.PersistentVolumeClaims().Informer().GetStore().Add(claim)); err != nil {
		t.Fatal(err)
	}
	volumes := slices.IndexFunc(c.Reads, func(s run.Source) bool {
		return s.Informer.GetStore() == core.PersistentVolumes().Informer().GetStore()
	})
	if got := c.Reads[volumes].Keys(v); !slices.Equal(got, []run.Key{{Name: "n"}}) {
		t.Errorf("woken: %v", got)
	}
}
