// Package undo brings API objects back as they were, through the API: with the rights of its
// user, with admission, and by the controllers that make dependent objects.
//
// Its invariant: it deletes nothing, and changes no object that was changed since it was shown.
package undo

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/backup/fields"
)

// Action is what becomes of an object.
type Action string

// The actions.
const (
	Create  Action = "create"
	Change  Action = "change"
	Nothing Action = "nothing" // it is as it was
	Skip    Action = "skip"    // Notes say why
)

// Step is what is to be done about one object.
type Step struct {
	Action    Action `json:"action"`
	Kind      string `json:"kind"`
	Namespace string `json:"namespace,omitempty"`
	Name      string `json:"name"`
	// Fields are what a change changes.
	Fields []fields.Change `json:"fields,omitempty"`
	// Notes say what will be otherwise than it was.
	Notes []string `json:"notes,omitempty"`
	// Error is why it was not done.
	Error string `json:"error,omitempty"`

	old, write *unstructured.Unstructured
	volume     string // that waits for this claim to come back
}

// Undoer brings objects back.
type Undoer struct {
	Client dynamic.Interface
	Mapper meta.RESTMapper
}

// Plan returns what is to be done to have the objects as they were, in the order in which it
// must be done. With whole they are all that a namespace had: then what owners or controllers
// make anew is left to them.
func (u *Undoer) Plan(ctx context.Context, old []*unstructured.Unstructured, whole bool) ([]*Step, error) {
	sortForCreation(old)
	var out []*Step
	for _, o := range old {
		s := &Step{Kind: o.GetKind(), Namespace: o.GetNamespace(), Name: o.GetName(), old: o}
		if why := findReasonToSkip(o, old, whole); why != "" {
			s.Action, s.Notes = Skip, []string{why}
		} else if err := u.planStep(ctx, s); err != nil {
			return nil, err
		}
		out = append(out, s)
	}
	return out, nil
}

// planStep compares the object with what there is now, and prepares what is to be written.
func (u *Undoer) planStep(ctx context.Context, s *Step) error {
	resource, err := u.resourceOf(s.old)
	if err != nil {
		return err
	}
	s.write, s.Notes, s.Fields = s.old.DeepCopy(), nil, nil
	live, err := resource.Get(ctx, s.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		s.Action = Create
		s.Notes = prepareNew(s.write)
		return u.relinkVolume(ctx, s)
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", s, err)
	}
	if live.GetDeletionTimestamp() != nil {
		return hint.Add(fmt.Errorf("%s is being deleted at this moment", s), fmt.Sprintf("`skein wait --for=delete %s --timeout=5m`, then undo it", s.argument()))
	}
	prepareChange(s.write, live)
	if err := u.relinkOwners(ctx, s); err != nil {
		return err
	}
	s.Fields, s.Action = fields.Compare(live, s.write, false), Change
	if len(s.Fields) == 0 {
		s.Action = Nothing
	}
	return nil
}

func (u *Undoer) resourceOf(o *unstructured.Unstructured) (dynamic.ResourceInterface, error) {
	kind := o.GroupVersionKind()
	m, err := u.Mapper.RESTMapping(kind.GroupKind(), kind.Version)
	if meta.IsNoMatchError(err) {
		return nil, hint.Add(fmt.Errorf("%s %s: the cluster has no such kind now", kind.Kind, o.GetName()), "bring its CustomResourceDefinition back first: crd/NAME")
	}
	if err != nil {
		return nil, fmt.Errorf("find the resource of %s: %w", kind.Kind, err)
	}
	if m.Scope.Name() == meta.RESTScopeNameNamespace {
		return u.Client.Resource(m.Resource).Namespace(o.GetNamespace()), nil
	}
	return u.Client.Resource(m.Resource), nil
}

// Do carries a step out; with dryRun the API server only says whether it would.
func (u *Undoer) Do(ctx context.Context, s *Step, dryRun bool) error {
	if s.Action != Create && s.Action != Change {
		return nil
	}
	var how []string
	if dryRun {
		how = []string{metav1.DryRunAll}
	}
	resource, err := u.resourceOf(s.old)
	if err != nil {
		return err
	}
	if err := u.relinkOwners(ctx, s); err != nil {
		return err
	}
	if s.volume != "" && !dryRun { // first: once the claim is there, another try has nothing to do
		if err := u.releaseVolume(ctx, s.volume); err != nil {
			return explainRefusal(s, err)
		}
	}
	if s.Action == Create {
		err = createObject(ctx, resource, s, how)
		if apierrors.IsAlreadyExists(err) && !dryRun { // a new namespace gets some objects by itself
			if err = u.planStep(ctx, s); err != nil {
				return err
			}
		}
	}
	if s.Action == Change {
		_, err = resource.Update(ctx, s.write, metav1.UpdateOptions{DryRun: how, FieldManager: fieldManager})
	}
	if err == nil && !dryRun {
		err = restoreManagers(ctx, resource, s)
	}
	return explainRefusal(s, err)
}

// restoreManagers has the fields of the object belong to whom they did. They would be ours, and
// the next server-side apply of another value would be a conflict.
func restoreManagers(ctx context.Context, resource dynamic.ResourceInterface, s *Step) error {
	managers := s.old.GetManagedFields()
	if s.Action == Nothing || len(managers) == 0 {
		return nil
	}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"managedFields": managers}})
	if err == nil {
		_, err = resource.Patch(ctx, s.Name, types.MergePatchType, patch, metav1.PatchOptions{FieldManager: fieldManager})
	}
	if err != nil {
		return fmt.Errorf("give the fields back to their managers: %w", err)
	}
	return nil
}

// releaseVolume has a volume that was kept for a claim take one of that name, though it is
// another object.
func (u *Undoer) releaseVolume(ctx context.Context, name string) error {
	forget := []byte(`{"spec":{"claimRef":{"uid":null,"resourceVersion":null}}}`)
	_, err := u.Client.Resource(volumeResource()).Patch(ctx, name, types.MergePatchType, forget, metav1.PatchOptions{FieldManager: fieldManager})
	if err != nil {
		return fmt.Errorf("give it the volume %s: %w", name, err)
	}
	return nil
}

func volumeResource() schema.GroupVersionResource {
	return schema.GroupVersionResource{Version: "v1", Resource: "persistentvolumes"}
}

const fieldManager = "skein-undo"

// createObject creates the object. A Service whose addresses or ports others have got since gets new ones.
func createObject(ctx context.Context, resource dynamic.ResourceInterface, s *Step, dryRun []string) error {
	options := metav1.CreateOptions{DryRun: dryRun, FieldManager: fieldManager}
	_, err := resource.Create(ctx, s.write, options)
	if apierrors.IsInvalid(err) && s.Kind == "Service" && strings.Contains(err.Error(), "allocated") {
		dropAssigned(s.write)
		s.Notes = append(s.Notes, "its address or node port belongs to another Service now: it gets new ones")
		_, err = resource.Create(ctx, s.write, options)
	}
	return err
}

func explainRefusal(s *Step, err error) error {
	if err == nil {
		return nil
	}
	err = fmt.Errorf("%s %s: %w", s.Action, s, err)
	switch {
	case s.Action == Change && apierrors.IsInvalid(err):
		return hint.Add(err, fmt.Sprintf("what cannot be changed can be made anew: `skein delete %s`, then undo it again", s.argument()))
	case apierrors.IsConflict(err):
		return hint.Add(err, "it was changed at this moment: undo it again")
	}
	return err
}

// String returns the object as kubectl names it.
func (s *Step) String() string {
	name := strings.ToLower(s.Kind) + "/" + s.Name
	if s.Namespace != "" {
		name += " in " + s.Namespace
	}
	return name
}

// argument returns the object as an argument of kubectl's commands.
func (s *Step) argument() string {
	name := strings.ToLower(s.Kind) + "/" + s.Name
	if s.Namespace != "" {
		name += " -n " + s.Namespace
	}
	return name
}

// relinkOwners has the object's owner references name the owners that there are now. Those
// without one are dropped: the garbage collector would delete the object at once.
func (u *Undoer) relinkOwners(ctx context.Context, s *Step) error {
	var owners []metav1.OwnerReference
	for _, o := range s.write.GetOwnerReferences() {
		owner := &unstructured.Unstructured{}
		owner.SetGroupVersionKind(schema.FromAPIVersionAndKind(o.APIVersion, o.Kind))
		owner.SetNamespace(s.Namespace)
		resource, err := u.resourceOf(owner)
		if err == nil {
			owner, err = resource.Get(ctx, o.Name, metav1.GetOptions{})
		}
		if err != nil && !apierrors.IsNotFound(err) && !meta.IsNoMatchError(err) {
			return fmt.Errorf("look for %s %s, which owned %s: %w", o.Kind, o.Name, s, err)
		}
		if err != nil {
			s.Notes = append(s.Notes, fmt.Sprintf("its owner %s %s is gone: it stands alone", o.Kind, o.Name))
			continue
		}
		o.UID = owner.GetUID()
		owners = append(owners, o)
	}
	s.write.SetOwnerReferences(owners)
	return nil
}

// relinkVolume has a claim that is made anew take its old volume, if that still waits for it.
func (u *Undoer) relinkVolume(ctx context.Context, s *Step) error {
	volume, _, _ := unstructured.NestedString(s.write.Object, "spec", "volumeName")
	if s.Kind != "PersistentVolumeClaim" || volume == "" {
		return nil
	}
	v, err := u.Client.Resource(volumeResource()).Get(ctx, volume, metav1.GetOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("read the volume of %s: %w", s, err)
	}
	if err == nil && v.GetDeletionTimestamp() == nil {
		claim, _, _ := unstructured.NestedStringMap(v.Object, "spec", "claimRef")
		if claim["namespace"] == s.Namespace && claim["name"] == s.Name {
			s.volume, s.Notes = volume, append(s.Notes, "it takes its volume "+volume+" again, with the data")
			return nil
		}
	}
	unstructured.RemoveNestedField(s.write.Object, "spec", "volumeName")
	s.Notes = append(s.Notes, fmt.Sprintf("its volume %s is gone: it gets a new one, which is empty", volume))
	return nil
}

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
		return nil, fmt.Errorf("read %s %s as it was: %w", kind.Kind, name, err)
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("there was no %s %s then", kind.Kind, name)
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
			return nil, nil, fmt.Errorf("list %s as they were: %w", r.Resource, err)
		}
		all = append(all, some...)
	}
	slices.Sort(forbidden)
	return all, forbidden, nil
}
