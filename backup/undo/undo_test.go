package undo_test

import (
	"context"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/restmapper"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/apiserver/servertest"
	"skein.dev/skein/backup/undo"
)

// cluster is an API server with the namespace default, without controllers.
type cluster struct {
	*testing.T
	*undo.Undoer

	client *kubernetes.Clientset
}

func newCluster(t *testing.T) *cluster {
	t.Helper()
	s := servertest.Start(t)
	cfg := s.AdminConfig(t)
	client, err := dynamic.NewForConfig(cfg)
	if err != nil {
		t.Fatal(err)
	}
	groups, err := restmapper.GetAPIGroupResources(s.Admin.Discovery())
	if err != nil {
		t.Fatal(err)
	}
	return &cluster{T: t, Undoer: &undo.Undoer{Client: client, Mapper: restmapper.NewDiscoveryRESTMapper(groups)}, client: s.Admin}
}

// keep returns an object as a backup has it.
func (c *cluster) keep(obj runtime.Object, err error, gvk schema.GroupVersionKind) *unstructured.Unstructured {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
	content, err := runtime.DefaultUnstructuredConverter.ToUnstructured(obj)
	if err != nil {
		c.Fatal(err)
	}
	o := &unstructured.Unstructured{Object: content}
	o.SetGroupVersionKind(gvk)
	return o
}

// undo plans and does, and returns what was done in one line each, with notes and errors.
func (c *cluster) undo(whole bool, old ...*unstructured.Unstructured) []string {
	c.Helper()
	steps, err := c.Plan(c.Context(), old, whole)
	if err != nil {
		c.Fatal(err)
	}
	var out []string
	for _, s := range steps {
		err := c.Do(c.Context(), s, false)
		line := string(s.Action) + " " + s.String()
		for _, f := range s.Fields {
			line += "; " + f.String()
		}
		line = strings.Join(append([]string{line}, s.Notes...), "; ")
		if err != nil {
			line += "; " + strings.Join(hint.Of(err), " ")
		}
		out = append(out, line)
	}
	return out
}

func (c *cluster) expect(got []string, want ...string) {
	c.Helper()
	if g, w := strings.Join(got, "\n"), strings.Join(want, "\n"); g != w {
		c.Errorf("got\n%s\nwant\n%s", g, w)
	}
}

func pods(labels map[string]string) corev1.PodTemplateSpec {
	return corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: corev1.PodSpec{RestartPolicy: corev1.RestartPolicyNever, Containers: []corev1.Container{{Name: "c", Image: "i"}}},
	}
}

func TestAnObjectComesBackAsItWas(t *testing.T) {
	c := newCluster(t)
	maps, v1 := c.client.CoreV1().ConfigMaps("default"), corev1.SchemeGroupVersion
	made, err := maps.Create(t.Context(), servertest.ConfigMap("settings", map[string]string{"a": "1"}), metav1.CreateOptions{})
	old := c.keep(made, err, v1.WithKind("ConfigMap"))
	c.expect(c.undo(false, old.DeepCopy()), "nothing configmap/settings in default")
	made.Data["a"] = "2"
	if _, err := maps.Update(t.Context(), made, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	c.expect(c.undo(false, old.DeepCopy()), `change configmap/settings in default; data.a: "2" -> "1"`)
	if err := maps.Delete(t.Context(), "settings", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	c.expect(c.undo(false, old.DeepCopy()), "create configmap/settings in default")
	got, err := maps.Get(t.Context(), "settings", metav1.GetOptions{})
	if err != nil || got.Data["a"] != "1" {
		t.Errorf("afterwards %v, %v", got, err)
	}
	if m := got.ManagedFields; len(m) != 1 || m[0].Manager != old.GetManagedFields()[0].Manager {
		t.Errorf("its fields belong to %+v", m)
	}
}

// What was changed after it was shown is not overwritten.
func TestAChangeMeanwhileIsNotLost(t *testing.T) {
	c := newCluster(t)
	maps := c.client.CoreV1().ConfigMaps("default")
	made, err := maps.Create(t.Context(), servertest.ConfigMap("settings", map[string]string{"a": "1"}), metav1.CreateOptions{})
	old := c.keep(made, err, corev1.SchemeGroupVersion.WithKind("ConfigMap"))
	change := func(value string) {
		made.Data["a"] = value
		if made, err = maps.Update(t.Context(), made, metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	change("2")
	steps, err := c.Plan(t.Context(), []*unstructured.Unstructured{old}, false)
	if err != nil {
		t.Fatal(err)
	}
	change("3")
	if err := c.Do(t.Context(), steps[0], false); err == nil || !strings.Contains(strings.Join(hint.Of(err), ""), "undo it again") {
		t.Errorf("got %v", err)
	}
	if got, err := maps.Get(t.Context(), "settings", metav1.GetOptions{}); err != nil || got.Data["a"] != "3" {
		t.Errorf("afterwards %v, %v", got, err)
	}
}

func TestANamespaceComesBackWithWhatItsOwnersDoNotMake(t *testing.T) {
	c := newCluster(t)
	ctx, labels := t.Context(), map[string]string{"app": "web"}
	shop, err := c.client.CoreV1().Namespaces().Create(ctx, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop"}}, metav1.CreateOptions{})
	namespace := c.keep(shop, err, corev1.SchemeGroupVersion.WithKind("Namespace"))
	d, err := c.client.AppsV1().Deployments("shop").Create(ctx, &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: "web"}, Spec: appsv1.DeploymentSpec{Selector: &metav1.LabelSelector{MatchLabels: labels}, Template: func() corev1.PodTemplateSpec {
			t := pods(labels)
			t.Spec.RestartPolicy = corev1.RestartPolicyAlways
			return t
		}()},
	}, metav1.CreateOptions{})
	deployment := c.keep(d, err, appsv1.SchemeGroupVersion.WithKind("Deployment"))
	owner := *metav1.NewControllerRef(d, appsv1.SchemeGroupVersion.WithKind("Deployment"))
	rs := &appsv1.ReplicaSet{ObjectMeta: metav1.ObjectMeta{Name: "web-1", Namespace: "shop", UID: "rs", OwnerReferences: []metav1.OwnerReference{owner}}}
	owner.Controller = nil
	plain := servertest.ConfigMap("of-web", map[string]string{"a": "1"})
	plain.OwnerReferences = []metav1.OwnerReference{owner, {APIVersion: "v1", Kind: "Secret", Name: "gone", UID: "gone"}}
	cm, err := c.client.CoreV1().ConfigMaps("shop").Create(ctx, plain, metav1.CreateOptions{})
	owned := c.keep(cm, err, corev1.SchemeGroupVersion.WithKind("ConfigMap"))
	done := &batchv1.Job{
		ObjectMeta: metav1.ObjectMeta{Name: "done", Namespace: "shop"},
		Status:     batchv1.JobStatus{Conditions: []batchv1.JobCondition{{Type: batchv1.JobComplete, Status: corev1.ConditionTrue}}},
	}

	other := newCluster(t) // here nothing of it exists any more
	got := other.undo(true, owned, c.keep(rs, nil, appsv1.SchemeGroupVersion.WithKind("ReplicaSet")), deployment, namespace,
		c.keep(done, nil, batchv1.SchemeGroupVersion.WithKind("Job")))
	other.expect(got, "create namespace/shop", "create deployment/web in shop", "skip job/done in shop; it had finished, and would run again",
		"create configmap/of-web in shop; its owner Secret gone is gone: it is restored without an owner", "skip replicaset/web-1 in shop; Deployment web recreates it")
	back, err := other.client.AppsV1().Deployments("shop").Get(ctx, "web", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	ref, err := other.client.CoreV1().ConfigMaps("shop").Get(ctx, "of-web", metav1.GetOptions{})
	if err != nil || len(ref.OwnerReferences) != 1 || ref.OwnerReferences[0].UID != back.UID || back.UID == d.UID {
		t.Errorf("owners %+v, %v; want the new Deployment %s alone", ref.OwnerReferences, err, back.UID)
	}
}

func TestWhatTheClusterHadGivenIsGivenAnew(t *testing.T) {
	c := newCluster(t)
	ctx := t.Context()
	service := func(name, ip string) *corev1.Service {
		return &corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.ServiceSpec{ClusterIP: ip, Ports: []corev1.ServicePort{{Port: 80}}}}
	}
	s, err := c.client.CoreV1().Services("default").Create(ctx, service("web", ""), metav1.CreateOptions{})
	web := c.keep(s, err, corev1.SchemeGroupVersion.WithKind("Service"))
	if err := c.client.CoreV1().Services("default").Delete(ctx, "web", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.client.CoreV1().Services("default").Create(ctx, service("thief", s.Spec.ClusterIP), metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	c.expect(c.undo(false, web), "create service/web in default; its address "+s.Spec.ClusterIP+" belongs to another Service now: it gets a new one")

	j, err := c.client.BatchV1().Jobs("default").Create(ctx, &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Name: "once"}, Spec: batchv1.JobSpec{Template: pods(nil)}}, metav1.CreateOptions{})
	job := c.keep(j, err, batchv1.SchemeGroupVersion.WithKind("Job"))
	background := metav1.DeletePropagationBackground
	if err := c.client.BatchV1().Jobs("default").Delete(ctx, "once", metav1.DeleteOptions{PropagationPolicy: &background}); err != nil {
		t.Fatal(err)
	}
	c.expect(c.undo(false, job), "create job/once in default; it runs again from the start")
}

// noPatches is a client whose patches of objects without a namespace fail.
type noPatches struct{ dynamic.Interface }

func (c noPatches) Resource(r schema.GroupVersionResource) dynamic.NamespaceableResourceInterface {
	return unpatchable{c.Interface.Resource(r)}
}

type unpatchable struct {
	dynamic.NamespaceableResourceInterface
}

func (unpatchable) Patch(context.Context, string, types.PatchType, []byte, metav1.PatchOptions, ...string) (*unstructured.Unstructured, error) {
	return nil, context.Canceled
}

func TestAClaimTakesItsVolumeAgainIfThatWaitsForIt(t *testing.T) {
	c := newCluster(t)
	ctx := t.Context()
	volume := func(name string) *corev1.PersistentVolume {
		return &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PersistentVolumeSpec{
			Capacity: servertest.Resources("", ""), AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
			PersistentVolumeSource:        corev1.PersistentVolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/x"}},
			PersistentVolumeReclaimPolicy: corev1.PersistentVolumeReclaimRetain,
			ClaimRef:                      &corev1.ObjectReference{Kind: "PersistentVolumeClaim", APIVersion: "v1", Namespace: "default", Name: "data", UID: "old"},
		}}
	}
	kept := volume("kept")
	kept.Spec.Capacity = corev1.ResourceList{corev1.ResourceStorage: servertest.Resources("1", "")[corev1.ResourceCPU]}
	if _, err := c.client.CoreV1().PersistentVolumes().Create(ctx, kept, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	claim := func(name, volume string) *unstructured.Unstructured {
		return c.keep(&corev1.PersistentVolumeClaim{
			ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: "old", Annotations: map[string]string{"pv.kubernetes.io/bind-completed": "yes"}},
			Spec: corev1.PersistentVolumeClaimSpec{
				VolumeName: volume, AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
				Resources: corev1.VolumeResourceRequirements{Requests: kept.Spec.Capacity},
			},
		}, nil, corev1.SchemeGroupVersion.WithKind("PersistentVolumeClaim"))
	}
	whole := c.Client
	c.Client = noPatches{whole} // as if the first try were cut off
	c.undo(false, claim("data", "kept"))
	c.Client = whole
	c.expect(c.undo(false, claim("data", "kept"), claim("other", "gone")),
		"create persistentvolumeclaim/data in default; it is bound to its volume kept again, with the data",
		"create persistentvolumeclaim/other in default; its volume gone is gone: it gets a new one, which is empty")
	pv, err := c.client.CoreV1().PersistentVolumes().Get(ctx, "kept", metav1.GetOptions{})
	if err != nil || pv.Spec.ClaimRef == nil || pv.Spec.ClaimRef.UID != "" || pv.Spec.ClaimRef.Name != "data" {
		t.Errorf("the volume waits for %+v, %v", pv.Spec.ClaimRef, err)
	}
	got, err := c.client.CoreV1().PersistentVolumeClaims("default").Get(ctx, "data", metav1.GetOptions{})
	if err != nil || got.Spec.VolumeName != "kept" || got.Annotations["pv.kubernetes.io/bind-completed"] != "" {
		t.Errorf("claim %+v, %v", got, err)
	}
}

func TestWhatCannotBeChangedIsSaid(t *testing.T) {
	c := newCluster(t)
	ctx := t.Context()
	secret := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: "s"}, Type: "a/b", StringData: map[string]string{"a": "1"}}
	s, err := c.client.CoreV1().Secrets("default").Create(ctx, secret, metav1.CreateOptions{})
	old := c.keep(s, err, corev1.SchemeGroupVersion.WithKind("Secret"))
	if err := c.client.CoreV1().Secrets("default").Delete(ctx, "s", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	secret.Type = "c/d"
	if _, err := c.client.CoreV1().Secrets("default").Create(ctx, secret, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	c.expect(c.undo(false, old), `change secret/s in default; type: "c/d" -> "a/b"; to restore immutable fields, recreate the object: `+"`skein delete secret/s -n default`, then undo it again")
}

func TestThePastIsReadThroughTheAPI(t *testing.T) {
	c := newCluster(t)
	ctx, maps := t.Context(), c.client.CoreV1().ConfigMaps("default")
	made, err := maps.Create(ctx, servertest.ConfigMap("past", map[string]string{"a": "1"}), metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if err := maps.Delete(ctx, "past", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	kind := corev1.SchemeGroupVersion.WithKind("ConfigMap")
	one, err := c.Find(ctx, kind, "default", "past", made.ResourceVersion)
	if err != nil {
		t.Fatal(err)
	}
	c.expect(c.undo(false, one), "create configmap/past in default")
	if _, err := c.Find(ctx, kind, "default", "never", made.ResourceVersion); err == nil || !strings.Contains(err.Error(), "ConfigMap never did not exist at that time") {
		t.Errorf("got %v", err)
	}
	all, forbidden, err := c.FindAll(ctx, []schema.GroupVersionResource{corev1.SchemeGroupVersion.WithResource("configmaps"), appsv1.SchemeGroupVersion.WithResource("deployments")}, "default", made.ResourceVersion)
	if err != nil || len(forbidden) > 0 || len(all) == 0 {
		t.Errorf("%d objects, forbidden %v, %v", len(all), forbidden, err)
	}
}
