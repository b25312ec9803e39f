package undo

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/util/retry"

	"skein.dev/skein/api/hint"
)

// Annotations by which the cluster notes how far the binding of a claim has come.
const (
	bindCompleted     = "pv.kubernetes.io/bind-completed"
	boundByController = "pv.kubernetes.io/bound-by-controller"
	selectedNode      = "volume.kubernetes.io/selected-node"
)

// Annotations of a local volume that say for how long it is kept after its claim.
const (
	gracePeriod = "local.skein.dev/deletion-grace-period"
	deleteAfter = "local.skein.dev/delete-after"
)

func (u *Undoer) volumes() dynamic.ResourceInterface {
	return u.Client.Resource(corev1.SchemeGroupVersion.WithResource("persistentvolumes"))
}

// findVolume returns the volume that the step's claim had, if it can have it again; else why not.
// Whatever its reclaim policy is: a volume that is still there still has its data.
func (u *Undoer) findVolume(ctx context.Context, s *Step) (v *unstructured.Unstructured, why string, err error) {
	name := readString(s.old, "spec", "volumeName")
	v, err = u.volumes().Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) || err == nil && v.GetDeletionTimestamp() != nil {
		return nil, "its volume " + name + " is gone", nil
	}
	if apierrors.IsForbidden(err) {
		err = hint.Add(err, "rebinding a claim to its volume requires permission to read and patch PersistentVolumes: ask an administrator")
	}
	if err != nil {
		return nil, "", fmt.Errorf("read the volume of %s: %w", s, err)
	}
	namespace, claim := readString(v, "spec", "claimRef", "namespace"), readString(v, "spec", "claimRef", "name")
	if claim != "" && (namespace != s.Namespace || claim != s.Name) {
		return nil, "its volume " + name + " belongs to another claim now", nil
	}
	return v, "", nil
}

func (s *Step) hadVolume() bool {
	return isCore(s.old, "PersistentVolumeClaim") && readString(s.old, "spec", "volumeName") != ""
}

// relinkVolume has a claim that is made anew take its old volume, if that still waits for it.
func (u *Undoer) relinkVolume(ctx context.Context, s *Step) error {
	if !s.hadVolume() {
		return nil
	}
	v, why, err := u.findVolume(ctx, s)
	if err != nil {
		return err
	}
	if v != nil {
		s.volume, s.Notes = v.GetName(), append(s.Notes, "it is bound to its volume "+v.GetName()+" again, with the data")
		return nil
	}
	unstructured.RemoveNestedField(s.write.Object, "spec", "volumeName")
	dropAnnotations(s.write, selectedNode)
	s.Notes = append(s.Notes, why+": it gets a new one, which is empty")
	return nil
}

// reserveVolume has the claim's volume wait for one of that name, though it is another object. It
// is no longer released then, so nobody deletes it.
func (u *Undoer) reserveVolume(ctx context.Context, s *Step) error {
	err := retry.RetryOnConflict(retry.DefaultBackoff, func() error {
		v, why, err := u.findVolume(ctx, s)
		if err != nil {
			return err
		}
		if v == nil {
			return errors.New(why)
		}
		patch := fmt.Appendf(nil, `{"metadata":{"resourceVersion":%q},"spec":{"claimRef":{"apiVersion":"v1","kind":"PersistentVolumeClaim",`+
			`"namespace":%q,"name":%q,"uid":null,"resourceVersion":null}}}`, v.GetResourceVersion(), s.Namespace, s.Name)
		_, err = u.volumes().Patch(ctx, s.volume, types.MergePatchType, patch, metav1.PatchOptions{FieldManager: fieldManager})
		return err
	})
	if err != nil {
		return fmt.Errorf("bind it to the volume %s: %w", s.volume, err)
	}
	return nil
}

// compareVolumes refuses the step of a claim that was made anew while its old volume waits. A claim
// never changes its volume, and to delete it is for the user to decide.
func (u *Undoer) compareVolumes(ctx context.Context, s *Step, live *unstructured.Unstructured) error {
	if !s.hadVolume() || readString(live, "spec", "volumeName") == readString(s.old, "spec", "volumeName") {
		return nil
	}
	v, why, err := u.findVolume(ctx, s)
	if err != nil {
		return err
	}
	if v == nil {
		s.Notes = append(s.Notes, why+": its data is not restored")
		return nil
	}
	why = "it was recreated without its data, which is in the volume " + v.GetName()
	s.Action, s.Notes = Refuse, []string{why}
	s.err = hint.Add(fmt.Errorf("%s: %s", s, why),
		fmt.Sprintf("scale its workload to 0, save any newer data, run `skein delete %s`, "+
			"then undo it again with a --to time or a --from backup in which it had that volume", s.argument()))
	return nil
}

// prepareClaim removes the binding from a claim as it was, and returns the fields in which it is:
// a claim that is there keeps its own.
func prepareClaim(o *unstructured.Unstructured) [][]string {
	binding := [][]string{{"spec", "volumeName"}}
	for _, name := range []string{bindCompleted, boundByController, selectedNode} {
		binding = append(binding, []string{"metadata", "annotations", name})
	}
	for _, at := range binding {
		unstructured.RemoveNestedField(o.Object, at...)
	}
	return binding
}

// prepareVolume keeps a PersistentVolume as it was from having its data deleted: it names no claim
// that is gone, and gets no policy that deletes unless live, which may be nil, has that already.
func prepareVolume(o, live *unstructured.Unstructured) (notes []string) {
	unstructured.RemoveNestedField(o.Object, "spec", "claimRef", "uid")
	unstructured.RemoveNestedField(o.Object, "spec", "claimRef", "resourceVersion")
	policy, retain := []string{"spec", "persistentVolumeReclaimPolicy"}, string(corev1.PersistentVolumeReclaimRetain)
	was, is := readString(o, policy...), retain
	if live != nil {
		is = readString(live, policy...)
		dropAnnotations(o, gracePeriod, deleteAfter)
	} else {
		notes = append(notes, "only the object is restored: its data is there only if it was retained")
	}
	if !slices.Contains([]string{is, retain, ""}, was) {
		_ = unstructured.SetNestedField(o.Object, is, policy...) // spec is a map: the policy was read from it
		notes = append(notes, fmt.Sprintf("its reclaim policy is %s, not %s, which could delete its data", is, was))
	}
	return notes
}

// prepareScaleDown keeps the replicas of a StatefulSet that would delete the claims of those which
// were added since.
func prepareScaleDown(o, live *unstructured.Unstructured) (notes []string) {
	was, _, _ := unstructured.NestedInt64(o.Object, "spec", "replicas")
	is, _, _ := unstructured.NestedInt64(live.Object, "spec", "replicas")
	if was >= is || readString(o, "spec", "persistentVolumeClaimRetentionPolicy", "whenScaled") != "Delete" {
		return nil
	}
	_ = unstructured.SetNestedField(o.Object, is, "spec", "replicas") // spec is a map: the policy was read from it
	return []string{fmt.Sprintf("it keeps %d replicas: scaling to %d would delete the other replicas' claims", is, was)}
}
