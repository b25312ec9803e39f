package volume

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/kubelet/csi"
)

// expandCSI completes the resize of a claim: the controller has grown the volume, and now its
// file system is grown. The claim's status says how far that is, so that the driver's resizer
// can let the user ask for less after a failure (KEP-1790).
func (s *Set) expandCSI(ctx context.Context, c *corev1.PersistentVolumeClaim, req csi.Request) error {
	want := *req.Volume.Spec.Capacity.Storage()
	if want.Cmp(*c.Status.Capacity.Storage()) <= 0 || req.ReadOnly {
		return nil
	}
	c = c.DeepCopy()
	switch c.Status.AllocatedResourceStatuses[corev1.ResourceStorage] {
	case corev1.PersistentVolumeClaimNodeResizePending:
		c.Status.AllocatedResourceStatuses[corev1.ResourceStorage] = corev1.PersistentVolumeClaimNodeResizeInProgress
		var err error
		if c, err = s.cfg.Objects.UpdateClaimStatus(ctx, c); err != nil {
			return fmt.Errorf("begin expansion: %w", err)
		}
	case corev1.PersistentVolumeClaimNodeResizeInProgress, "": // not every resizer keeps this status
	default:
		return nil // it is the resizer's turn
	}
	next := c.DeepCopy()
	got, err := s.cfg.CSI.Expand(ctx, req, want)
	if err == nil {
		markExpanded(next, got)
	} else {
		markExpansionFailed(next, want, err)
	}
	if !equality.Semantic.DeepEqual(c.Status, next.Status) {
		_, writeErr := s.cfg.Objects.UpdateClaimStatus(ctx, next)
		err = errors.Join(err, writeErr)
	}
	return wrapError("expand volume", err)
}

// markExpanded notes in a claim that its volume and file system have a new size.
func markExpanded(c *corev1.PersistentVolumeClaim, size resource.Quantity) {
	c.Status.Capacity = corev1.ResourceList{corev1.ResourceStorage: size}
	delete(c.Status.AllocatedResourceStatuses, corev1.ResourceStorage)
	c.Status.Conditions = slices.DeleteFunc(c.Status.Conditions, func(c corev1.PersistentVolumeClaimCondition) bool {
		return c.Type == corev1.PersistentVolumeClaimResizing || c.Type == corev1.PersistentVolumeClaimFileSystemResizePending || isResizeError(c)
	})
}

// markExpansionFailed notes in a claim why it did not get the size. The size is given up if
// the driver calls it impossible, or if it has failed before and the user now asks for less.
func markExpansionFailed(c *corev1.PersistentVolumeClaim, size resource.Quantity, err error) {
	failedBefore := slices.ContainsFunc(c.Status.Conditions, isResizeError)
	infeasible := failedBefore && c.Spec.Resources.Requests.Storage().Cmp(size) < 0
	answer, fromDriver := status.FromError(err)
	switch answer.Code() {
	case codes.Canceled, codes.DeadlineExceeded, codes.Unavailable, codes.ResourceExhausted, codes.Aborted:
		return // the driver may still be at work
	case codes.InvalidArgument, codes.OutOfRange, codes.NotFound:
		infeasible = true
	default:
		if !fromDriver {
			return
		}
	}
	if infeasible && c.Status.AllocatedResourceStatuses[corev1.ResourceStorage] != "" {
		c.Status.AllocatedResourceStatuses[corev1.ResourceStorage] = corev1.PersistentVolumeClaimNodeResizeInfeasible
	}
	if !failedBefore { // each change of the claim causes another attempt
		c.Status.Conditions = append(c.Status.Conditions, corev1.PersistentVolumeClaimCondition{
			Type: corev1.PersistentVolumeClaimNodeResizeError, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now(),
			Message: "failed to expand pvc with " + err.Error(),
		})
	}
}

func isResizeError(c corev1.PersistentVolumeClaimCondition) bool {
	return c.Type == corev1.PersistentVolumeClaimNodeResizeError
}
