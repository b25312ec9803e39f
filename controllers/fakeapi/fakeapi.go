// Package fakeapi has a Kubernetes API in memory for tests of controllers.
//
// Its invariant: writes behave as on the real API where controllers depend on
// it: objects get UIDs and resource versions, an update of an old version is a
// conflict, as is a deletion with a precondition that is not met, and status is a
// subresource.
package fakeapi

import (
	"reflect"
	"strconv"
	"sync"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
)

// Client is a clientset that holds its objects in memory.
type Client struct {
	*fake.Clientset

	mu  sync.Mutex // one write at a time; guards the field below
	rev uint64
}

// New returns a client of an API that has the given objects.
func New(tb testing.TB, objects ...runtime.Object) *Client {
	tb.Helper()
	f := &Client{Clientset: fake.NewClientset()}
	for _, o := range objects {
		f.assignVersionAndUID(o)
		if err := f.Tracker().Add(o); err != nil {
			tb.Fatal(err)
		}
	}
	f.PrependReactor("create", "*", f.reactToCreate)
	f.PrependReactor("update", "*", f.reactToUpdate)
	f.PrependReactor("patch", "*", f.reactToPatch)
	f.PrependReactor("delete", "*", f.checkPreconditions)
	return f
}

func (f *Client) assignVersionAndUID(o runtime.Object) {
	m, err := meta.Accessor(o)
	if err != nil {
		return
	}
	f.rev++
	m.SetResourceVersion(strconv.FormatUint(f.rev, 10))
	if m.GetUID() == "" {
		m.SetUID(types.UID("uid-" + m.GetResourceVersion()))
	}
}

func (f *Client) reactToCreate(a clienttesting.Action) (bool, runtime.Object, error) {
	if a.GetSubresource() != "" {
		return false, nil, nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	o := a.(clienttesting.CreateAction).GetObject().DeepCopyObject()
	f.assignVersionAndUID(o)
	return true, o, f.Tracker().Create(a.GetResource(), o, a.GetNamespace())
}

func (f *Client) reactToUpdate(a clienttesting.Action) (bool, runtime.Object, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	o := a.(clienttesting.UpdateAction).GetObject().DeepCopyObject()
	m, err := meta.Accessor(o)
	if err != nil {
		return true, nil, err
	}
	live, err := f.Tracker().Get(a.GetResource(), a.GetNamespace(), m.GetName())
	if err != nil {
		return true, nil, err
	}
	was, err := meta.Accessor(live)
	if err != nil {
		return true, nil, err
	}
	if v := m.GetResourceVersion(); v != "" && v != was.GetResourceVersion() {
		return true, nil, apierrors.NewConflict(a.GetResource().GroupResource(), m.GetName(), nil)
	}
	status := func(o runtime.Object) reflect.Value { return reflect.ValueOf(o).Elem().FieldByName("Status") }
	if s := status(o); s.IsValid() {
		if a.GetSubresource() == "status" {
			next := live.DeepCopyObject()
			status(next).Set(s)
			o = next
		} else {
			s.Set(status(live.DeepCopyObject()))
		}
	}
	f.assignVersionAndUID(o)
	return true, o, f.Tracker().Update(a.GetResource(), o, a.GetNamespace())
}

// checkPreconditions refuses a deletion that wants another object, or another version of it.
func (f *Client) checkPreconditions(a clienttesting.Action) (bool, runtime.Object, error) {
	del, ok := a.(clienttesting.DeleteAction)
	if !ok || del.GetDeleteOptions().Preconditions == nil {
		return false, nil, nil
	}
	want := del.GetDeleteOptions().Preconditions
	live, err := f.Tracker().Get(a.GetResource(), a.GetNamespace(), del.GetName())
	if err != nil {
		return true, nil, err
	}
	is, err := meta.Accessor(live)
	if err != nil {
		return true, nil, err
	}
	if want.UID != nil && *want.UID != is.GetUID() || want.ResourceVersion != nil && *want.ResourceVersion != is.GetResourceVersion() {
		return true, nil, apierrors.NewConflict(a.GetResource().GroupResource(), del.GetName(), nil)
	}
	return false, nil, nil
}

func (f *Client) reactToPatch(a clienttesting.Action) (bool, runtime.Object, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, o, err := clienttesting.ObjectReaction(f.Tracker())(a)
	if err != nil {
		return true, nil, err
	}
	o = o.DeepCopyObject()
	f.assignVersionAndUID(o)
	return true, o, f.Tracker().Update(a.GetResource(), o, a.GetNamespace())
}
