package localdisk

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// claimedAgainPause is the time between two looks at a Released volume that a claim is taking back.
const claimedAgainPause = time.Minute

// reclaimVolume deletes a volume that nobody claims any more once its grace period is over, if
// it is this node's or of a node that has left. It returns when to look again, 0 for never.
func (p *Provisioner) reclaimVolume(ctx context.Context, pv *corev1.PersistentVolume) (again time.Duration, err error) {
	node := nodeOf(pv)
	_, err = p.nodes.Get(node)
	if left := apierrors.IsNotFound(err) && p.pickNode(string(pv.UID)) == p.node; node != p.node && !left {
		return 0, nil
	}
	if !isDisposable(pv) {
		p.released.forgetVolume(pv.Name)
		if isAbandoned(pv) { // its data stay on the disk, as its policy says
			return 0, p.removeFinalizer(ctx, pv)
		}
		return 0, p.writeDeleteAfter(ctx, pv, "")
	}
	now := time.Now()
	seen := p.released.noteVolume(pv.Name, now)
	if left := computeGraceLeft(pv, seen, now); left > 0 {
		return left, p.writeDeleteAfter(ctx, pv, releasedAt(pv, seen).Add(graceOf(pv)).UTC().Format(time.RFC3339))
	}
	if deleted, err := p.deleteUnclaimed(ctx, pv); err != nil || deleted {
		return 0, err
	}
	return claimedAgainPause, nil
}

// writeDeleteAfter sets the annotation that says when the volume is deleted; "" removes it.
func (p *Provisioner) writeDeleteAfter(ctx context.Context, pv *corev1.PersistentVolume, at string) error {
	if pv.Annotations[annotationDeleteAfter] == at {
		return nil
	}
	next := pv.DeepCopy()
	if metav1.SetMetaDataAnnotation(&next.ObjectMeta, annotationDeleteAfter, at); at == "" {
		delete(next.Annotations, annotationDeleteAfter)
	}
	if _, err := p.kit.Client.CoreV1().PersistentVolumes().Update(ctx, next, metav1.UpdateOptions{}); err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("annotate volume %s: %w", pv.Name, err)
	}
	return nil
}

// deleteUnclaimed deletes a disposable volume, with its data if they are on this node, unless a
// claim is taking it back. It fails while a pod that is ending still has it.
//
// The object is marked as deleted first, and only in the version that was judged: so whoever binds
// the volume or changes its policy either prevents this, or finds the mark. Its finalizer keeps it
// until the data are gone.
func (p *Provisioner) deleteUnclaimed(ctx context.Context, pv *corev1.PersistentVolume) (deleted bool, err error) {
	core := p.kit.Client.CoreV1()
	if ref := pv.Spec.ClaimRef; ref != nil {
		claim, err := core.PersistentVolumeClaims(ref.Namespace).Get(ctx, ref.Name, metav1.GetOptions{})
		if err != nil && !apierrors.IsNotFound(err) {
			return false, fmt.Errorf("read claim of volume %s: %w", pv.Name, err)
		}
		if err == nil && isClaimedAgain(pv, claim) {
			return false, nil
		}
	}
	if pv.DeletionTimestamp == nil {
		judged := &metav1.Preconditions{UID: &pv.UID, ResourceVersion: &pv.ResourceVersion}
		if err := core.PersistentVolumes().Delete(ctx, pv.Name, metav1.DeleteOptions{Preconditions: judged}); err != nil {
			return false, fmt.Errorf("delete volume %s: %w", pv.Name, err)
		}
	}
	// Data hang on the answer: the informer's is not enough.
	marked, err := core.PersistentVolumes().Get(ctx, pv.Name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err) && pv.DeletionTimestamp == nil: // it had no finalizer
		marked = nil
	case err != nil:
		return false, fmt.Errorf("read volume %s: %w", pv.Name, err)
	case marked.UID != pv.UID || !isDisposable(marked):
		return false, nil
	}
	if err := p.deleteData(pv); err != nil {
		return false, err
	}
	if marked == nil {
		return true, nil
	}
	return true, p.removeFinalizer(ctx, marked)
}

// deleteData deletes the volume from this node's disk, if it is this node's.
func (p *Provisioner) deleteData(pv *corev1.PersistentVolume) error {
	if nodeOf(pv) != p.node {
		return nil
	}
	err := p.driver.deleteVolume(handleOf(pv))
	if code := status.Code(err); err != nil && code != codes.FailedPrecondition && code != codes.Aborted {
		p.kit.Recorder.Eventf(pv, nil, corev1.EventTypeWarning, "VolumeFailedDelete", "Deleting", "%s", status.Convert(err).Message())
	}
	return err
}

// removeFinalizer lets the object of a deleted volume go. It fails if that has changed since.
func (p *Provisioner) removeFinalizer(ctx context.Context, pv *corev1.PersistentVolume) error {
	if !slices.Contains(pv.Finalizers, volumeFinalizer) {
		return nil
	}
	next := pv.DeepCopy()
	next.Finalizers = slices.DeleteFunc(next.Finalizers, func(f string) bool { return f == volumeFinalizer })
	if _, err := p.kit.Client.CoreV1().PersistentVolumes().Update(ctx, next, metav1.UpdateOptions{}); err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("release volume %s: %w", pv.Name, err)
	}
	return nil
}

// firstSeen remembers since when this process has seen volumes Released. Its zero value is empty.
type firstSeen struct {
	mu    sync.Mutex // guards the field below
	since map[string]time.Time
}

// noteVolume returns when the volume was first noted.
func (s *firstSeen) noteVolume(name string, now time.Time) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.since == nil {
		s.since = map[string]time.Time{}
	}
	if _, known := s.since[name]; !known {
		s.since[name] = now
	}
	return s.since[name]
}

func (s *firstSeen) forgetVolume(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.since, name)
}
