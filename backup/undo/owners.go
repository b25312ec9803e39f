package undo

import (
	"context"
	"errors"
	"fmt"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/util/retry"
)

// relinkOwners has the object's owner references name the owners that there are now. Those
// without one are dropped: the garbage collector would delete the object at once. A reference to an
// owner that the plan brings back stays while planning, to be shown.
func (u *Undoer) relinkOwners(ctx context.Context, s *Step, planning bool) error {
	var owners []metav1.OwnerReference
	for _, ref := range s.old.GetOwnerReferences() {
		uid, err := u.findOwnerUID(ctx, s.Namespace, ref)
		if err != nil {
			return fmt.Errorf("look for %s %s, which owned %s: %w", ref.Kind, ref.Name, s, err)
		}
		comesBack := s.planned[ref.UID] != nil
		alone := fmt.Sprintf("its owner %s %s is gone: it is restored without an owner", ref.Kind, ref.Name)
		switch {
		case uid != "":
			ref.UID = uid
			owners = append(owners, ref)
		case comesBack && planning:
			owners = append(owners, ref)
		case !comesBack && !slices.Contains(s.Notes, alone):
			s.Notes = append(s.Notes, alone)
		}
	}
	s.write.SetOwnerReferences(owners)
	return nil
}

// findOwnerUID returns the UID of the object that has the owner's name now; "" if there is none,
// or if it is being deleted and would take its dependents along.
func (u *Undoer) findOwnerUID(ctx context.Context, namespace string, ref metav1.OwnerReference) (types.UID, error) {
	owner := &unstructured.Unstructured{}
	owner.SetGroupVersionKind(schema.FromAPIVersionAndKind(ref.APIVersion, ref.Kind))
	owner.SetNamespace(namespace)
	resource, err := u.resourceOf(owner)
	if err == nil {
		owner, err = resource.Get(ctx, ref.Name, metav1.GetOptions{})
	}
	if apierrors.IsNotFound(err) || errors.Is(err, errNoKind) {
		return "", nil
	}
	if err != nil || owner.GetDeletionTimestamp() != nil {
		return "", err
	}
	return owner.GetUID(), nil
}

// waitForOwners enters the step with those of its owners that are planned after it.
func (s *Step) waitForOwners() {
	for _, ref := range s.old.GetOwnerReferences() {
		if owner := s.planned[ref.UID]; owner != nil && owner.Action == "" {
			owner.dependents = append(owner.dependents, s)
		}
	}
}

// adoptDependents has the objects that came back before their owner refer to it.
func (u *Undoer) adoptDependents(ctx context.Context, resource dynamic.ResourceInterface, s *Step) error {
	if len(s.dependents) == 0 {
		return nil
	}
	owner, err := resource.Get(ctx, s.Name, metav1.GetOptions{})
	if err != nil || owner.GetDeletionTimestamp() != nil {
		return err
	}
	var errs []error
	for _, d := range s.dependents {
		if d.err != nil {
			continue
		}
		if err := u.addOwner(ctx, d, s.old.GetUID(), owner.GetUID()); err != nil {
			errs = append(errs, fmt.Errorf("make it the owner of %s: %w", d, err))
		}
	}
	return errors.Join(errs...)
}

// addOwner gives the step's object its reference to the owner whose UID was one and is another.
func (u *Undoer) addOwner(ctx context.Context, s *Step, was, is types.UID) error {
	resource, err := u.resourceOf(s.old)
	if err != nil {
		return err
	}
	refs := s.old.GetOwnerReferences()
	ref := refs[slices.IndexFunc(refs, func(r metav1.OwnerReference) bool { return r.UID == was })]
	ref.UID = is
	return retry.RetryOnConflict(retry.DefaultBackoff, func() error {
		live, err := resource.Get(ctx, s.Name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		others := slices.DeleteFunc(live.GetOwnerReferences(), func(r metav1.OwnerReference) bool { return r.UID == was })
		if slices.ContainsFunc(others, func(r metav1.OwnerReference) bool { return r.UID == is }) || was == is {
			return nil // the owner has seen to it, or was never gone
		}
		return patchMetadata(ctx, resource, s.Name, map[string]any{"resourceVersion": live.GetResourceVersion(), "ownerReferences": append(others, ref)})
	})
}
