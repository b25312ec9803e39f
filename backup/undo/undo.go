// Package undo brings API objects back as they were, through the API: with the rights of its
// user, with admission, and by the controllers that make dependent objects.
//
// Its invariant: it deletes nothing, has no volume deleted, and changes no object that was changed
// since it was shown.
package undo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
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
	Refuse  Action = "refuse"  // it cannot be as it was: Notes say why, and to do the step fails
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
	volume     string              // that waits for this claim to come back
	addresses  string              // of a pool, which this Service asks for until it has them
	planned    map[types.UID]*Step // the steps that are not skipped, by the UID that their object had
	dependents []*Step             // of objects that it owned, and that come back before it
	claims     []*Step             // that are created before it, and that it may use
	err        error               // why it is refused, or has failed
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
	past := indexObjects(old)
	past.sortForCreation(old)
	var out, claims []*Step
	planned := map[types.UID]*Step{}
	for _, o := range old {
		s := &Step{Kind: o.GetKind(), Namespace: o.GetNamespace(), Name: o.GetName(), old: o, planned: planned}
		if why := past.findReasonToSkip(o, whole); why != "" {
			s.Action, s.Notes = Skip, []string{why}
		} else {
			planned[o.GetUID()] = s
		}
		out = append(out, s)
	}
	for _, s := range out {
		if s.Action == Skip {
			continue
		}
		if err := u.planStep(ctx, s); err != nil {
			return nil, err
		}
		s.waitForOwners()
		switch {
		case s.Action == Create && isCore(s.old, "PersistentVolumeClaim"):
			claims = append(claims, s)
		case s.Action == Create && rankKind(s.old) >= 0:
			s.claims = claims
		}
	}
	return out, u.planAddresses(ctx, out)
}

// planStep compares the object with what there is now, and prepares what is to be written.
func (u *Undoer) planStep(ctx context.Context, s *Step) error {
	resource, err := u.resourceOf(s.old)
	if err != nil {
		return err
	}
	s.write, s.Notes, s.Fields, s.volume, s.addresses = s.old.DeepCopy(), nil, nil, "", ""
	live, err := resource.Get(ctx, s.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		s.Action, s.Notes = Create, prepareNew(s.write)
		if err := u.relinkVolume(ctx, s); err != nil {
			return err
		}
		return u.relinkOwners(ctx, s, true)
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", s, err)
	}
	if live.GetDeletionTimestamp() != nil {
		return hint.Add(fmt.Errorf("%s is still being deleted", s), fmt.Sprintf("`skein wait --for=delete %s --timeout=5m`, then undo it", s.argument()))
	}
	s.Notes = prepareChange(s.write, live)
	if err := u.compareVolumes(ctx, s, live); err != nil || s.Action == Refuse {
		return err
	}
	if err := u.relinkOwners(ctx, s, true); err != nil {
		return err
	}
	s.Fields, s.Action = fields.Compare(live, s.write, false), Change
	if len(s.Fields) == 0 {
		s.Action = Nothing
	}
	return nil
}

var errNoKind = errors.New("the cluster no longer has this kind")

func (u *Undoer) resourceOf(o *unstructured.Unstructured) (dynamic.ResourceInterface, error) {
	kind := o.GroupVersionKind()
	m, err := u.Mapper.RESTMapping(kind.GroupKind(), kind.Version)
	if meta.IsNoMatchError(err) {
		return nil, hint.Add(fmt.Errorf("%s %s: %w", kind.Kind, o.GetName(), errNoKind), "restore its CustomResourceDefinition first: crd/NAME")
	}
	if err != nil {
		return nil, fmt.Errorf("find the resource of %s: %w", kind.Kind, err)
	}
	if m.Scope.Name() == meta.RESTScopeNameNamespace {
		return u.Client.Resource(m.Resource).Namespace(o.GetNamespace()), nil
	}
	return u.Client.Resource(m.Resource), nil
}

// Do carries a step out; with dryRun the API server only says whether it would. The steps of a
// plan are done in their order. One fails if it would make anew, and empty, what an earlier one
// has failed to bring back.
func (u *Undoer) Do(ctx context.Context, s *Step, dryRun bool) error {
	if s.Action != Create && s.Action != Change {
		return s.err
	}
	for _, earlier := range slices.Concat(s.claims, s.dependents) {
		if s.Action == Create && earlier.Action == Create && earlier.err != nil {
			s.err = hint.Add(fmt.Errorf("%s depends on %s, which was not restored", s, earlier), "fix that, then undo it again")
			return s.err
		}
	}
	if err := u.writeObject(ctx, s, dryRun); s.Action != Refuse {
		s.err = explainRefusal(s, err)
	}
	return s.err
}

func (u *Undoer) writeObject(ctx context.Context, s *Step, dryRun bool) error {
	var how []string
	if dryRun {
		how = []string{metav1.DryRunAll}
	}
	resource, err := u.resourceOf(s.old)
	if err != nil {
		return err
	}
	if err := u.relinkOwners(ctx, s, false); err != nil {
		return err
	}
	if s.volume != "" && !dryRun { // first: once the claim is there, another try has nothing to do
		if err := u.reserveVolume(ctx, s); err != nil {
			return err
		}
	}
	if s.Action == Create {
		err = createObject(ctx, resource, s, how)
		if apierrors.IsAlreadyExists(err) && !dryRun { // a new namespace gets some objects by itself
			if err = u.planStep(ctx, s); err == nil {
				err = u.relinkOwners(ctx, s, false)
			}
		}
	}
	if err == nil && s.Action == Change {
		_, err = resource.Update(ctx, s.write, metav1.UpdateOptions{DryRun: how, FieldManager: fieldManager})
	}
	if err != nil || dryRun || s.Action == Refuse {
		return err
	}
	return errors.Join(u.adoptDependents(ctx, resource, s), waitForAddresses(ctx, resource, s), restoreManagers(ctx, resource, s))
}

// createObject creates the object. A Service gets new addresses and ports if others turn out to
// have its own: not every user may list them beforehand.
func createObject(ctx context.Context, resource dynamic.ResourceInterface, s *Step, dryRun []string) error {
	options := metav1.CreateOptions{DryRun: dryRun, FieldManager: fieldManager}
	_, err := resource.Create(ctx, s.write, options)
	if apierrors.IsInvalid(err) && isCore(s.old, "Service") && strings.Contains(err.Error(), "allocated") {
		dropAssigned(s.write, func(string) bool { return true })
		s.Notes = append(s.Notes, "its address or node port belongs to another Service now: it gets new ones")
		_, err = resource.Create(ctx, s.write, options)
	}
	return err
}

// restoreManagers has the fields of the object belong to whom they did. They would be ours, and
// the next server-side apply of another value would be a conflict.
func restoreManagers(ctx context.Context, resource dynamic.ResourceInterface, s *Step) error {
	managers := s.old.GetManagedFields()
	if s.Action == Nothing || len(managers) == 0 {
		return nil
	}
	if err := patchMetadata(ctx, resource, s.Name, map[string]any{"managedFields": managers}); err != nil {
		return fmt.Errorf("restore the field managers: %w", err)
	}
	return nil
}

func patchMetadata(ctx context.Context, resource dynamic.ResourceInterface, name string, metadata map[string]any) error {
	patch, err := json.Marshal(map[string]any{"metadata": metadata})
	if err == nil {
		_, err = resource.Patch(ctx, name, types.MergePatchType, patch, metav1.PatchOptions{FieldManager: fieldManager})
	}
	return err
}

const fieldManager = "skein-undo"

func explainRefusal(s *Step, err error) error {
	if err == nil {
		return nil
	}
	err = fmt.Errorf("%s %s: %w", s.Action, s, err)
	switch {
	case s.Action == Change && apierrors.IsInvalid(err):
		return hint.Add(err, fmt.Sprintf("to restore immutable fields, recreate the object: `skein delete %s`, then undo it again", s.argument()))
	case apierrors.IsConflict(err):
		return hint.Add(err, "it was changed concurrently: undo it again")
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
