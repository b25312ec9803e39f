package undo

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/dynamic"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/backup/fields"
)

// Find returns the object of a kind and name as it was at a revision that is still kept.
func (u *Undoer) Find(ctx context.Context, kind schema.GroupVersionKind, namespace, name, revision string) (*unstructured.Unstructured, error) {
	o := &unstructured.Unstructured{}
	o.SetGroupVersionKind(kind)
	o.SetNamespace(namespace)
	resource, err := u.resourceOf(o)
	if err != nil {
		return nil, err
	}
	all, err := listAt(ctx, resource, revision, "metadata.name="+name)
	if err != nil {
		return nil, fmt.Errorf("read the past version of %s %s: %w", kind.Kind, name, err)
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("%s %s did not exist at that time", kind.Kind, name)
	}
	return all[0], nil
}

func listAt(ctx context.Context, resource dynamic.ResourceInterface, revision, selector string) ([]*unstructured.Unstructured, error) {
	list, err := resource.List(ctx, metav1.ListOptions{
		FieldSelector: selector, ResourceVersion: revision, ResourceVersionMatch: metav1.ResourceVersionMatchExact,
	})
	if err != nil {
		return nil, err
	}
	out := make([]*unstructured.Unstructured, len(list.Items))
	for i := range list.Items {
		out[i] = &list.Items[i]
	}
	return out, nil
}

// FindAll returns the objects of the resources that a namespace had in a past state. What the
// user may not list is left out and named.
func (u *Undoer) FindAll(ctx context.Context, resources []schema.GroupVersionResource, namespace, revision string) (all []*unstructured.Unstructured, forbidden []string, err error) {
	for _, r := range resources {
		some, err := listAt(ctx, u.Client.Resource(r).Namespace(namespace), revision, "")
		switch {
		case apierrors.IsForbidden(err):
			forbidden = append(forbidden, r.Resource)
		case apierrors.IsNotFound(err) || apierrors.IsMethodNotSupported(err):
		case err != nil:
			return nil, nil, fmt.Errorf("list past versions of %s: %w", r.Resource, err)
		}
		all = append(all, some...)
	}
	slices.Sort(forbidden)
	return all, forbidden, nil
}

// FindLastChange returns the last revision, from oldest on, at which an object was otherwise than
// it is now, and was not being deleted. Its status does not count. A namespace must be gone: its
// own last change says nothing about what is in it.
func (u *Undoer) FindLastChange(ctx context.Context, kind schema.GroupVersionKind, namespace, name, oldest string) (string, error) {
	const sayWhen = "specify the time to go back to: --to 3m, or --from BACKUP --key-file KEY"
	o := &unstructured.Unstructured{}
	o.SetGroupVersionKind(kind)
	o.SetNamespace(namespace)
	resource, err := u.resourceOf(o)
	if err != nil {
		return "", err
	}
	live, err := resource.Get(ctx, name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		live = nil
	case err != nil:
		return "", fmt.Errorf("read %s %s: %w", kind.Kind, name, err)
	case isCore(o, "Namespace") && live.GetDeletionTimestamp() == nil:
		return "", hint.Add(fmt.Errorf("the namespace %s has not been deleted", name), sayWhen)
	}
	revision, err := replayChanges(ctx, resource, name, oldest, live)
	if err != nil {
		return "", hint.Add(fmt.Errorf("read the changes of %s %s: %w", kind.Kind, name, err), sayWhen)
	}
	if revision == "" {
		return "", hint.Add(fmt.Errorf("the cluster has no recorded change of %s %s", kind.Kind, name), "changes older than five minutes need a backup: --from BACKUP --key-file KEY")
	}
	return revision, nil
}

// replayChanges is [Undoer.FindLastChange] for an object that is live now, or nil; "" if there was none.
func replayChanges(ctx context.Context, resource dynamic.ResourceInterface, name, oldest string, live *unstructured.Unstructured) (revision string, err error) {
	selector := "metadata.name=" + name
	first, err := listAt(ctx, resource, oldest, selector)
	if err != nil {
		return "", err
	}
	var state *unstructured.Unstructured
	if len(first) > 0 {
		state = first[0]
	}
	// Nothing marks the end of the past in a watch. It is sent at once, so the watch may be short.
	w, err := resource.Watch(ctx, metav1.ListOptions{FieldSelector: selector, ResourceVersion: oldest, TimeoutSeconds: new(int64(2))})
	if err != nil {
		return "", err
	}
	defer w.Stop()
	madeAnew := false
	for live == nil || state == nil || state.GetResourceVersion() != live.GetResourceVersion() {
		e, open := <-w.ResultChan()
		if !open && live == nil && state == nil {
			return revision, ctx.Err()
		}
		if !open {
			return "", errors.New("the watch ended before all changes arrived")
		}
		next, ok := e.Object.(*unstructured.Unstructured)
		if !ok || e.Type == watch.Error {
			return "", apierrors.FromObject(e.Object)
		}
		at, err := strconv.ParseInt(next.GetResourceVersion(), 10, 64)
		if err != nil {
			return "", err
		}
		// That a claim which was made anew has got an empty volume is a part of its making.
		unbound := madeAnew && state != nil && isCore(state, "PersistentVolumeClaim") && readString(state, "spec", "volumeName") == ""
		if state != nil && !unbound && state.GetDeletionTimestamp() == nil && (live == nil || len(fields.Compare(state, live, false)) > 0) {
			revision = strconv.FormatInt(at-1, 10)
		}
		if state = next; e.Type == watch.Deleted {
			state, madeAnew = nil, revision != ""
		}
	}
	return revision, nil
}
