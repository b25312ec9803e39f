// Package volumebinder binds PersistentVolumeClaims to PersistentVolumes.
//
// Its invariant: a volume refers to its claim before the claim refers to the
// volume, so two claims never get the same volume; and a claim that was bound
// once never gets another volume.
//
// External provisioners create and delete volumes. They watch claims and
// released volumes themselves; there is no recycler.
package volumebinder

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	corelisters "k8s.io/client-go/listers/core/v1"
	storagelisters "k8s.io/client-go/listers/storage/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"k8s.io/client-go/tools/cache"
	"skein.dev/skein/api/component"
	"skein.dev/skein/controllers/run"
)

// Controller reconciles claims, whose keys have a namespace, and volumes, whose
// keys have none.
type Controller struct {
	kit                           component.Kit
	claims                        corelisters.PersistentVolumeClaimLister
	volumes                       corelisters.PersistentVolumeLister
	claimInformer, volumeInformer cache.SharedIndexInformer
	classes                       storagelisters.StorageClassLister
	claimExpectations             *run.Expectations
	volumeExpectations            *run.Expectations

	mu           sync.Mutex // guards the field below
	lastMessages map[run.Key]string
}

// messageChanged reports whether a claim's message differs from its last Event.
// A claim may be pending for ever, and an idle mesh writes nothing.
func (c *Controller) messageChanged(key run.Key, message string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.lastMessages[key] == message {
		return false
	}
	c.lastMessages[key] = message
	if message == "" {
		delete(c.lastMessages, key)
	}
	return true
}

func (c *Controller) resetState() {
	c.claimExpectations.Reset()
	c.volumeExpectations.Reset()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastMessages = map[run.Key]string{}
}

// New takes its informers from kit.
func New(kit component.Kit) (run.Controller, error) {
	core, storage := kit.Informers.Core().V1(), kit.Informers.Storage().V1()
	c := &Controller{
		kit: kit, claims: core.PersistentVolumeClaims().Lister(), volumes: core.PersistentVolumes().Lister(), classes: storage.StorageClasses().Lister(),
		claimExpectations: run.NewExpectations(core.PersistentVolumeClaims().Informer()), volumeExpectations: run.NewExpectations(core.PersistentVolumes().Informer()),
	}
	c.claimInformer, c.volumeInformer = core.PersistentVolumeClaims().Informer(), core.PersistentVolumes().Informer()
	if err := errors.Join(run.IndexBy(c.claimInformer, unboundIndex, indexUnbound), run.IndexBy(c.volumeInformer, claimRefIndex, indexByClaimRef)); err != nil {
		return run.Controller{}, err
	}
	c.resetState()
	return run.Controller{
		Name: "persistentvolume-binder-controller",
		Reads: []run.Source{
			{Informer: core.PersistentVolumeClaims().Informer(), Keys: keysOfClaim},
			{Informer: core.PersistentVolumes().Informer(), Keys: c.keysOfVolume},
			{Informer: storage.StorageClasses().Informer(), Keys: c.keysOfUnbound},
		},
		Writes:    []string{"persistentvolumes", "persistentvolumes/status", "persistentvolumeclaims", "persistentvolumeclaims/status"},
		Workers:   1, // or two claims could choose the same volume
		Reconcile: c.reconcile,
		Reset:     c.resetState,
	}, nil
}

// keysOfClaim returns the claim and the volume that it names.
func keysOfClaim(obj any) []run.Key {
	claim, ok := obj.(*corev1.PersistentVolumeClaim)
	if !ok {
		return nil
	}
	keys := []run.Key{{Namespace: claim.Namespace, Name: claim.Name}}
	if claim.Spec.VolumeName != "" {
		keys = append(keys, run.Key{Name: claim.Spec.VolumeName})
	}
	return keys
}

// keysOfVolume returns the volume and the claims that may be bound to it.
func (c *Controller) keysOfVolume(obj any) []run.Key {
	v, ok := obj.(*corev1.PersistentVolume)
	if !ok {
		return nil
	}
	keys := []run.Key{{Name: v.Name}}
	if ref := v.Spec.ClaimRef; ref != nil {
		return append(keys, run.Key{Namespace: ref.Namespace, Name: ref.Name})
	}
	return append(keys, c.keysOfUnbound(nil)...)
}

// unboundIndex has the claims that are not bound under "", claimRefIndex the volumes under the key of their claim
// and those without one under "".
const unboundIndex, claimRefIndex = "unbound", "claim-ref"

func indexUnbound(obj any) []string {
	if claim, ok := obj.(*corev1.PersistentVolumeClaim); ok && claim.Status.Phase != corev1.ClaimBound {
		return []string{""}
	}
	return nil
}

func indexByClaimRef(obj any) []string {
	if v, ok := obj.(*corev1.PersistentVolume); ok && v.Spec.ClaimRef != nil {
		return []string{v.Spec.ClaimRef.Namespace + "/" + v.Spec.ClaimRef.Name}
	}
	return []string{""}
}

func (c *Controller) keysOfUnbound(any) []run.Key {
	return run.KeysByIndex(c.claimInformer, unboundIndex, "")
}

// listCandidates returns the volumes that the claim could be bound to.
func (c *Controller) listCandidates(claim *corev1.PersistentVolumeClaim) (all []*corev1.PersistentVolume) {
	if claim.Spec.VolumeName != "" {
		if v, err := c.volumes.Get(claim.Spec.VolumeName); err == nil {
			all = append(all, v)
		}
		return all
	}
	// The free ones first: one that is given to the claim meanwhile is then in both lists rather than in none.
	for _, ref := range []string{"", claim.Namespace + "/" + claim.Name} {
		for _, obj := range run.ByIndex(c.volumeInformer, claimRefIndex, ref) {
			all = append(all, obj.(*corev1.PersistentVolume)) // the informer has no other
		}
	}
	return all
}

func (c *Controller) reconcile(ctx context.Context, key run.Key) (time.Duration, error) {
	// Every decision depends on all volumes, so it needs the result of the last one.
	if !c.claimExpectations.Wait(ctx, run.Key{}) || !c.volumeExpectations.Wait(ctx, run.Key{}) {
		return run.ExpectationsRetry, nil
	}
	if key.Namespace == "" {
		return 0, c.reconcileVolume(ctx, key.Name)
	}
	claim, err := c.claims.PersistentVolumeClaims(key.Namespace).Get(key.Name)
	if apierrors.IsNotFound(err) {
		c.messageChanged(key, "")
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read claim: %w", err)
	}
	plan := DecideClaim(claim, c.listCandidates(claim), Classes{ByName: c.findClass, Default: c.defaultClass()})
	if plan.Bind != nil {
		return 0, c.bindClaim(ctx, plan.Bind, claim)
	}
	if claim, err = c.prepareClaim(ctx, claim, plan); err != nil {
		return 0, err
	}
	if plan.Reason != "" && c.messageChanged(key, plan.Message) {
		kind := corev1.EventTypeNormal
		if plan.Warning {
			kind = corev1.EventTypeWarning
		}
		c.kit.Recorder.Eventf(claim, nil, kind, plan.Reason, "Bind", "%s", plan.Message)
	}
	return 0, c.updateClaimStatus(ctx, claim, plan.Phase, nil)
}

func (c *Controller) findClass(name string) *storagev1.StorageClass {
	got, err := c.classes.Get(name)
	if err != nil {
		return nil
	}
	return got
}

// defaultClass returns the newest class that is marked as default, or "".
func (c *Controller) defaultClass() string {
	all, err := c.classes.List(labels.Everything())
	if err != nil { // as above
		return ""
	}
	var best *storagev1.StorageClass
	for _, s := range all {
		if s.Annotations["storageclass.kubernetes.io/is-default-class"] != "true" && s.Annotations["storageclass.beta.kubernetes.io/is-default-class"] != "true" {
			continue
		}
		if best == nil || s.CreationTimestamp.After(best.CreationTimestamp.Time) ||
			(s.CreationTimestamp.Equal(&best.CreationTimestamp) && s.Name < best.Name) {
			best = s
		}
	}
	if best == nil {
		return ""
	}
	return best.Name
}

// prepareClaim writes the default class or the provisioner's annotation to the
// claim.
func (c *Controller) prepareClaim(ctx context.Context, claim *corev1.PersistentVolumeClaim, plan ClaimPlan) (*corev1.PersistentVolumeClaim, error) {
	up := claim.DeepCopy()
	if plan.Class != "" {
		up.Spec.StorageClassName = &plan.Class
	}
	if plan.Provision != "" {
		metav1.SetMetaDataAnnotation(&up.ObjectMeta, annProvisioner, plan.Provision)
		metav1.SetMetaDataAnnotation(&up.ObjectMeta, annProvisionerBeta, plan.Provision)
	}
	if equality.Semantic.DeepEqual(claim, up) {
		return claim, nil
	}
	return c.writeClaim(ctx, up)
}

// bindClaim writes the volume first, then the claim, and skips what is written
// already.
func (c *Controller) bindClaim(ctx context.Context, v *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) error {
	up, dirty, err := storagehelpers.GetBindVolumeToClaim(v, claim)
	if err != nil {
		return fmt.Errorf("set claim reference of volume %s: %w", v.Name, err)
	}
	if dirty {
		if v, err = c.writeVolume(ctx, up); err != nil {
			return err
		}
	}
	if v, err = c.updateVolumeStatus(ctx, v, corev1.VolumeBound, ""); err != nil {
		return err
	}
	next := claim.DeepCopy()
	if next.Spec.VolumeName != v.Name {
		next.Spec.VolumeName = v.Name
		metav1.SetMetaDataAnnotation(&next.ObjectMeta, storagehelpers.AnnBoundByController, "yes")
	}
	metav1.SetMetaDataAnnotation(&next.ObjectMeta, storagehelpers.AnnBindCompleted, "yes")
	if !equality.Semantic.DeepEqual(claim, next) {
		if claim, err = c.writeClaim(ctx, next); err != nil {
			return err
		}
	}
	return c.updateClaimStatus(ctx, claim, corev1.ClaimBound, v)
}

// reconcileVolume brings one volume up to date.
func (c *Controller) reconcileVolume(ctx context.Context, name string) error {
	v, err := c.volumes.Get(name)
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read volume: %w", err)
	}
	claim, err := c.claimOf(ctx, v)
	if err != nil {
		return err
	}
	plan := DecideVolume(v, claim)
	if plan.Unbind {
		up := v.DeepCopy()
		if metav1.HasAnnotation(v.ObjectMeta, storagehelpers.AnnBoundByController) {
			up.Spec.ClaimRef = nil
			delete(up.Annotations, storagehelpers.AnnBoundByController)
		} else {
			up.Spec.ClaimRef.UID = ""
		}
		if v, err = c.writeVolume(ctx, up); err != nil {
			return err
		}
	}
	_, err = c.updateVolumeStatus(ctx, v, plan.Phase, plan.Message)
	return err
}

// claimOf returns the claim that a volume refers to, or nil. If the informer
// does not show it the API is asked, because a provisioner may delete a volume
// without a claim.
func (c *Controller) claimOf(ctx context.Context, v *corev1.PersistentVolume) (*corev1.PersistentVolumeClaim, error) {
	ref := v.Spec.ClaimRef
	if ref == nil || ref.UID == "" {
		return nil, nil //nolint:nilnil // it refers to none
	}
	claim, err := c.claims.PersistentVolumeClaims(ref.Namespace).Get(ref.Name)
	if err == nil && claim.UID == ref.UID {
		return claim, nil
	}
	if v.Status.Phase == corev1.VolumeReleased || v.Status.Phase == corev1.VolumeFailed {
		return nil, nil //nolint:nilnil // its phase says that the claim is gone
	}
	claim, err = c.kit.Client.CoreV1().PersistentVolumeClaims(ref.Namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil, nil //nolint:nilnil // gone
	}
	if err != nil {
		return nil, fmt.Errorf("read claim of volume %s: %w", v.Name, err)
	}
	return claim, nil
}
