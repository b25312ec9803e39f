package undo_test

import (
	"strings"
	"testing"
)

func TestTheStateBeforeTheLastChangeIsFound(t *testing.T) {
	c := newCluster(t)
	o := c.create(`{apiVersion: v1, kind: ConfigMap, metadata: {namespace: default, name: settings}, data: {a: "1"}}`)
	undoLast := func() []string {
		t.Helper()
		revision, err := c.FindLastChange(t.Context(), o.GroupVersionKind(), "default", "settings", o.GetResourceVersion())
		if err != nil {
			return []string{err.Error()}
		}
		old, err := c.Find(t.Context(), o.GroupVersionKind(), "default", "settings", revision)
		if err != nil {
			t.Fatal(err)
		}
		return c.undo(false, old)
	}
	c.expect(undoLast(), "the cluster has no recorded change of ConfigMap settings")
	c.patch(o, `{"data":{"a":"2"}}`)
	c.patch(o, `{"data":{"a":"3"}}`)
	c.expect(undoLast(), `change configmap/settings in default; data.a: "3" -> "2"`)
	c.remove(o)
	c.expect(append(undoLast(), c.read(o, "data.a")), "create configmap/settings in default", "2")

	namespace := c.create(`{apiVersion: v1, kind: Namespace, metadata: {name: shop}}`)
	_, err := c.FindLastChange(t.Context(), namespace.GroupVersionKind(), "", "shop", o.GetResourceVersion())
	if err == nil || !strings.Contains(err.Error(), "has not been deleted") {
		t.Errorf("of a namespace that is there: %v", err)
	}
}

func TestTheBindingOfAClaimThatWasMadeAnewIsNotItsLastChange(t *testing.T) {
	c := newCluster(t)
	c.create(volumeYAML, "kept", "Delete", "old")
	old := c.create(claimYAML, "uid: old", "kept")
	c.remove(old)
	c.patch(c.create(claimYAML, "uid: new", ""), `{"spec":{"volumeName":"empty"}}`)
	revision, err := c.FindLastChange(t.Context(), old.GroupVersionKind(), "default", "data", old.GetResourceVersion())
	if err != nil {
		t.Fatal(err)
	}
	found, err := c.Find(t.Context(), old.GroupVersionKind(), "default", "data", revision)
	if err != nil {
		t.Fatal(err)
	}
	if got := c.undo(false, found); !strings.Contains(got[0], "which is in the volume kept") {
		t.Errorf("got %q, want a refusal that names the old volume", got)
	}
}
