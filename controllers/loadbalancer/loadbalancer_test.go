package loadbalancer_test

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/tools/events"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/member/membertest"
	"skein.dev/skein/apiserver/servertest"
	"skein.dev/skein/controllers/loadbalancer"
	"skein.dev/skein/controllers/run"
)

func TestEditingAnOlderServiceTakesNoPortThatIsServed(t *testing.T) {
	ctx, client := t.Context(), servertest.Start(t).Admin
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	check(client.CoreV1().Nodes().Create(ctx, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}}, metav1.CreateOptions{}))
	check(client.CoreV1().Nodes().PatchStatus(ctx, "n1", []byte(`{"status":{"conditions":[{"type":"Ready","status":"True"}],"addresses":[{"type":"InternalIP","address":"192.0.2.1"}]}}`)))
	all, names := client.CoreV1().Services("default"), []string{"a", "b"} // a is the older one
	for _, name := range names {
		check(all.Create(ctx, &corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 8443}}}}, metav1.CreateOptions{}))
	}
	factory := informers.NewSharedInformerFactory(client, 0)
	c, err := loadbalancer.New(component.Kit{Client: client, Informers: factory, Recorder: &events.FakeRecorder{}}, membertest.New("n1"), false)
	check(c, err)
	factory.Start(ctx.Done())
	factory.WaitForCacheSync(ctx.Done())
	read := func(name string) *corev1.Service { // once the informer has it
		var svc *corev1.Service
		servertest.Eventually(t, "the informer has "+name, func() bool {
			svc, err = all.Get(ctx, name, metav1.GetOptions{})
			check(svc, err)
			known, err := factory.Core().V1().Services().Lister().Services("default").Get(name)
			return err == nil && known.ResourceVersion == svc.ResourceVersion
		})
		return svc
	}
	const (
		deletion = "" // which a finalizer holds up
		answered = `"metadata":{"managedFields":[{"manager":"other","operation":"Update","apiVersion":"v1","subresource":"status",` +
			`"fieldsType":"FieldsV1","fieldsV1":{"f:status":{"f:loadBalancer":{"f:ingress":{}}}}}]}`
	)
	for _, step := range []struct{ name, change, want string }{
		{"b", `"spec":{"type":"LoadBalancer"}`, "a: b: 192.0.2.1 8443/TCP "},
		{"a", `"spec":{"type":"LoadBalancer"}`, "a: b: 192.0.2.1 8443/TCP "},
		{"a", `"spec":{"ports":[{"port":9000}]}`, "a: 192.0.2.1 9000/TCP b: 192.0.2.1 8443/TCP "},
		{"a", `"spec":{"ports":[{"port":8443}]},` + answered, "a: b: 192.0.2.1 8443/TCP "},
		{"b", `"spec":{"type":"ClusterIP"}`, "a: 192.0.2.1 8443/TCP b: "},
		{"a", `"metadata":{"managedFields":[{}],"finalizers":["example.com/a"]}`, "a: 192.0.2.1 8443/TCP b: "},
		{"a", deletion, "a: 192.0.2.1 8443/TCP b: "},
		{"a", `"spec":{"ports":[{"port":9000}]}`, "a: 192.0.2.1 9000/TCP b: "},
		{"b", `"spec":{"type":"LoadBalancer"}`, "a: 192.0.2.1 9000/TCP b: 192.0.2.1 8443/TCP "},
		{"a", `"spec":{"ports":[{"port":8443}]}`, "a: b: 192.0.2.1 8443/TCP "},
	} {
		if step.change == deletion {
			check(nil, all.Delete(ctx, step.name, metav1.DeleteOptions{}))
		} else {
			check(all.Patch(ctx, step.name, types.MergePatchType, []byte("{"+step.change+"}"), metav1.PatchOptions{}))
		}
		read(step.name)
		got := ""
		for _, name := range names {
			check(c.Reconcile(ctx, run.Key{Namespace: "default", Name: name}))
			status := read(name).Status
			got += name + ": "
			for _, in := range status.LoadBalancer.Ingress {
				got += fmt.Sprint(in.IP, " ")
			}
			for _, condition := range status.Conditions {
				got += condition.Message + " "
			}
		}
		if got != step.want {
			t.Errorf("after %s got %s: %q, want %q", step.name, step.change, got, step.want)
		}
	}
}
