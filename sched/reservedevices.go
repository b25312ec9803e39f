package sched

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/retry"
	"k8s.io/dynamic-resource-allocation/resourceclaim"
	"k8s.io/utils/ptr"

	"skein.dev/skein/api/dra"
	"skein.dev/skein/sched/decide"
	"skein.dev/skein/sched/devices"
)

// doubtTime is how long devices stay held after a write that got no answer. It is twice the time
// after which an API server gives up on a request.
const doubtTime = 2 * time.Minute

// reserveDevices writes a placement (nil: the pod claims nothing) into its claims and reports
// whether the pod may be bound now. If not, the pod is no longer assumed on the node and is back in
// the queue; what has been allocated stays with it.
func (s *session) reserveDevices(ctx context.Context, qp *queuedPod, p *devices.Placement, node string) bool {
	if p == nil {
		return true
	}
	ready, err := s.writePlacement(ctx, p)
	switch {
	case ctx.Err() != nil:
	case err != nil:
		s.scheduler.metrics.recordAttempt(qp, resultError)
		s.forgetAssumed(ctx, qp, p.Pod, node, err)
	case !ready:
		s.awaitBindingConditions(ctx, qp, p.Pod, node)
	default:
		return true
	}
	return false
}

// writePlacement allocates and reserves the claims, and ends their hold. ready tells whether all
// binding conditions are met.
func (s *session) writePlacement(ctx context.Context, p *devices.Placement) (ready bool, err error) {
	var end devices.End
	defer func() {
		if s.holds.Release(p, end); err != nil { // what was not written is free again
			s.requeueFor(deviceChanged)
		}
	}()
	ready = true
	for _, c := range p.Claims {
		written, err := s.reserveClaim(ctx, p.Pod, c)
		if err != nil {
			if errors.Is(err, errOutcomeUnknown) {
				end.Time = time.Now().Add(doubtTime)
			}
			return false, fmt.Errorf("reserve resourceclaim %s: %w", c.Object.Name, err)
		}
		end.Revision = max(end.Revision, parseRevision(written.ResourceVersion))
		ready = ready && devices.CheckBinding(written, time.Now()) == devices.BindingReady
	}
	if p.Extended != nil || p.Pod.Status.ExtendedResourceClaimStatus != nil {
		err = s.patchStatus(ctx, p.Pod, map[string]any{"extendedResourceClaimStatus": p.Extended})
	}
	return ready, err
}

var (
	errOutcomeUnknown = errors.New("it may have been allocated anyway")
	errClaimChanged   = errors.New("it was deleted, or its allocation changed, after the scheduling decision")
)

// reserveClaim gives a claim the allocation that was decided on, unless it has that, and reserves
// it for the pod. It returns the claim as it is then.
func (s *session) reserveClaim(ctx context.Context, pod *corev1.Pod, c devices.Claim) (live *resourcev1.ResourceClaim, err error) {
	defer s.lockClaim(c.Object)() // pods that share it would run into each other's conflicts
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	api := s.scheduler.cfg.Kit.Client.ResourceV1().ResourceClaims(pod.Namespace)
	err = retry.RetryOnConflict(retry.DefaultRetry, func() (err error) {
		live, err = api.Get(ctx, c.Object.Name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) && c.Object.UID == "" {
			live = c.Object.DeepCopy()
			live.Finalizers = []string{resourcev1.Finalizer}
			live, err = api.Create(ctx, live, metav1.CreateOptions{})
		}
		switch {
		case err != nil:
			return err
		case !isAsDecided(live, c):
			return errClaimChanged
		case resourceclaim.IsReservedForPod(pod, live, false):
			return nil
		}
		if live.Status.Allocation == nil {
			if !slices.Contains(live.Finalizers, resourcev1.Finalizer) { // a claim with devices must not vanish
				live.Finalizers = append(live.Finalizers, resourcev1.Finalizer)
				if live, err = api.Update(ctx, live, metav1.UpdateOptions{}); err != nil {
					return err
				}
			}
			live.Status.Allocation = c.Allocation.DeepCopy()
		}
		live.Status.ReservedFor = append(live.Status.ReservedFor, dra.ReferTo(pod))
		if live, err = api.UpdateStatus(ctx, live, metav1.UpdateOptions{}); err != nil && !isRefusal(err) {
			return fmt.Errorf("%w: %w", err, errOutcomeUnknown)
		}
		return err
	})
	return live, err
}

// lockClaim keeps this scheduler's other writes from a claim.
func (s *session) lockClaim(claim *resourcev1.ResourceClaim) (unlock func()) {
	key := claim.Namespace + "/" + claim.Name
	s.claimLocks.LockKey(key)
	return func() { _ = s.claimLocks.UnlockKey(key) } // it cannot fail
}

// isAsDecided reports whether the claim is the one that was decided on, and has those devices or
// may get them.
func isAsDecided(live *resourcev1.ResourceClaim, c devices.Claim) bool {
	same := live.UID == c.Object.UID || c.Object.UID == "" && equality.Semantic.DeepEqual(live.Spec, c.Object.Spec)
	has := live.Status.Allocation
	switch {
	case !same || live.DeletionTimestamp != nil:
		return false
	case has == nil:
		return c.Unwritten
	}
	return equality.Semantic.DeepEqual(has.NodeSelector, c.Allocation.NodeSelector) &&
		slices.EqualFunc(has.Devices.Results, c.Allocation.Devices.Results, func(a, b resourcev1.DeviceRequestAllocationResult) bool {
			return a.Driver == b.Driver && a.Pool == b.Pool && a.Device == b.Device && ptr.Equal(a.ShareID, b.ShareID)
		})
}

// isRefusal reports whether the API has answered that it did not write.
func isRefusal(err error) bool {
	var answer apierrors.APIStatus
	return errors.As(err, &answer) && answer.Status().Code >= http.StatusBadRequest && answer.Status().Code < http.StatusInternalServerError
}

// awaitBindingConditions nominates the node for a pod whose devices are being attached, which keeps
// its room and tells the driver where to attach them. The driver's next report has it decided again.
func (s *session) awaitBindingConditions(ctx context.Context, qp *queuedPod, pod *corev1.Pod, node string) {
	kit := &s.scheduler.cfg.Kit
	if message := "waiting for binding conditions for device on node " + node; message != qp.lastMessage {
		if err := s.patchStatus(ctx, pod, map[string]any{"nominatedNodeName": node}); err != nil {
			s.forgetAssumed(ctx, qp, pod, node, err)
			return
		}
		qp.lastMessage = message
		kit.Recorder.Eventf(pod, nil, corev1.EventTypeNormal, "BindingConditionsPending", "Scheduling", "%s", message)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.assumed[pod.UID] { // deleted meanwhile
		return
	}
	delete(s.assumed, pod.UID)
	s.cluster.RemovePod(pod.UID)
	s.cluster.Nominate(qp.pod, node)
	s.queue.addUnschedulable(qp, []string{decide.RuleDevices}, time.Now())
	s.wakeLoop()
}

// releaseUnusable gives up the claims that keep a pod from all nodes, so that it may get other
// devices. Their change has it decided again.
func (s *session) releaseUnusable(ctx context.Context, pod *decide.PodInfo) {
	request, ok := pod.Devices.(*devices.Request)
	if !ok {
		return
	}
	pod.Devices = nil // it has the whole inventory
	for _, claim := range request.Unusable() {
		s.runAsync(ctx, func() {
			err := s.releaseClaim(ctx, pod.Object, claim)
			if err != nil && ctx.Err() == nil && !apierrors.IsNotFound(err) {
				if !apierrors.IsConflict(err) {
					s.scheduler.cfg.Kit.Log.WarnContext(ctx, "releasing a claim failed", "pod", podKey(pod.Object), "claim", claim.Name, "err", err)
				}
				s.requeueFor(deviceChanged)
			}
		})
	}
}

// releaseClaim ends the pod's reservation, and frees the devices if nobody else has one. It writes
// only if the claim has not changed since the decision, and the pod has got no node: a pod that has
// its reservation is bound without a write to the claim.
func (s *session) releaseClaim(ctx context.Context, pod *corev1.Pod, claim *resourcev1.ResourceClaim) error {
	defer s.lockClaim(claim)()
	s.mu.Lock()
	assumed := s.assumed[pod.UID]
	s.mu.Unlock()
	if assumed {
		return nil
	}
	if bound, err := s.isBound(ctx, pod); bound || err != nil { // the informer may lag
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	api := s.scheduler.cfg.Kit.Client.ResourceV1().ResourceClaims(pod.Namespace)
	freed := claim.DeepCopy()
	freed.Status.ReservedFor = slices.DeleteFunc(freed.Status.ReservedFor, func(r resourcev1.ResourceClaimConsumerReference) bool { return r.UID == pod.UID })
	if len(freed.Status.ReservedFor) == 0 {
		freed.Status = resourcev1.ResourceClaimStatus{}
	}
	if !equality.Semantic.DeepEqual(freed.Status, claim.Status) {
		var err error
		if freed, err = api.UpdateStatus(ctx, freed, metav1.UpdateOptions{}); err != nil {
			return fmt.Errorf("deallocate: %w", err)
		}
	}
	if !dra.IsExtendedClaimOf(claim, pod) { // that one was made for a certain node
		return nil
	}
	if err := api.Delete(ctx, claim.Name, *metav1.NewRVDeletionPrecondition(freed.ResourceVersion)); err != nil {
		return fmt.Errorf("delete: %w", err)
	}
	return nil
}
