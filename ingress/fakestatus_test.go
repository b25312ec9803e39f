package ingress_test

import (
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"
)

// keepAllButStatus makes a fake client write only the status when it is asked for that, as a server
// does. Otherwise a status that is written from a cache undoes what a test has just changed.
func keepAllButStatus(client *clienttesting.Fake, objects clienttesting.ObjectTracker) {
	client.PrependReactor("update", "*", func(action clienttesting.Action) (bool, runtime.Object, error) {
		if action.GetSubresource() != "status" {
			return false, nil, nil
		}
		sent := action.(clienttesting.UpdateAction).GetObject()
		stored, err := objects.Get(action.GetResource(), action.GetNamespace(), sent.(metav1.Object).GetName())
		if err == nil {
			err = copyStatus(stored, sent)
		}
		if err != nil {
			return true, nil, err
		}
		return true, stored, objects.Update(action.GetResource(), stored, action.GetNamespace())
	})
}

func copyStatus(to, from runtime.Object) error {
	source, err := runtime.DefaultUnstructuredConverter.ToUnstructured(from)
	if err != nil {
		return err
	}
	target, err := runtime.DefaultUnstructuredConverter.ToUnstructured(to)
	if err != nil {
		return err
	}
	target["status"] = source["status"]
	if _, isUntyped := to.(*unstructured.Unstructured); isUntyped {
		return nil // target is its content
	}
	return runtime.DefaultUnstructuredConverter.FromUnstructured(target, to)
}

func TestAStatusFromAStaleCacheUndoesNoChange(t *testing.T) {
	m := newMesh(t, onePeer, `Gateway ns/gw: {gatewayClassName: skein, listeners: [{name: http, port: 80, protocol: HTTP}]}`)
	gateways := m.dynamic.Resource(gatewayAPI.WithResource("gateways")).Namespace("ns")
	stale, err := gateways.Get(t.Context(), "gw", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	changed := stale.DeepCopy()
	changed.SetAnnotations(map[string]string{"a": "b"})
	if _, err := gateways.Update(t.Context(), changed, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	stale.Object["status"] = map[string]any{"written": true}
	got, err := gateways.UpdateStatus(t.Context(), stale, metav1.UpdateOptions{})
	if err != nil || got.GetAnnotations()["a"] != "b" || m.readStatus(t, "gateways", "gw") != "map[written:true]" {
		t.Errorf("got %v, %v; want the annotation and the status", got, err)
	}
}
