// Package podstatus writes the statuses of a node's pods to the API.
//
// Its invariant: the API gets the latest status of each pod, however often a
// write fails, and nothing is written that the API already has.
package podstatus

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	"k8s.io/client-go/kubernetes"
	listers "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/util/workqueue"
)

// statusWriters is the number of statuses that are written at the same time.
const statusWriters = 4

// maxStatusRetry is the longest pause before a failed write is repeated. After
// an outage of the store the API shows outdated pods for as long.
const maxStatusRetry = 3 * time.Second

// Writer writes pod statuses to the API (upstream: status manager). It
// writes only changes and only the latest status, and repeats a write until it
// succeeds.
type Writer struct {
	client kubernetes.Interface
	lister listers.PodLister
	log    *slog.Logger
	queue  workqueue.TypedRateLimitingInterface[types.UID]

	mu      sync.Mutex // guards the fields below
	pending map[types.UID]*pendingStatus
}

// pendingStatus is the latest status of one pod, with what is known of its last
// write. If finished is set, nothing of the pod is left on the node, and its
// object is deleted after the status has been written.
type pendingStatus struct {
	namespace, name string
	status          *corev1.PodStatus
	finished        bool
	written         *corev1.Pod // the pod that the last write returned
	baseVersion     string      // the lister's resource version at that time
	refusals        int         // refused writes
	deleted         bool        // the object has been deleted: nothing more is written
}

// New returns a writer that queues statuses until Run is called.
func New(c kubernetes.Interface, l listers.PodLister, log *slog.Logger) *Writer {
	return &Writer{
		client: c, lister: l, log: log, pending: map[types.UID]*pendingStatus{},
		queue: workqueue.NewTypedRateLimitingQueue(workqueue.NewTypedItemExponentialFailureRateLimiter[types.UID](5*time.Millisecond, maxStatusRetry)),
	}
}

// Set queues a status to be written. It does not block. The caller must
// not change the status afterwards.
func (s *Writer) Set(pod *corev1.Pod, status *corev1.PodStatus, finished bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.pending[pod.UID]
	if w == nil {
		w = &pendingStatus{namespace: pod.Namespace, name: pod.Name}
		s.pending[pod.UID] = w
	} else if w.finished == finished && w.status != nil && equalStatus(w.status, status) && equalStatus(&pod.Status, status) {
		return
	}
	w.status, w.finished = status, finished
	s.queue.Add(pod.UID)
}

// equalStatus reports whether two statuses are the same to the API.
func equalStatus(a, b *corev1.PodStatus) bool { return equality.Semantic.DeepEqual(a, b) }

// Forget drops the state of a pod that no longer exists.
func (s *Writer) Forget(uid types.UID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.pending, uid)
}

// Run writes queued statuses until ctx ends.
func (s *Writer) Run(ctx context.Context) {
	var wg sync.WaitGroup
	for range statusWriters {
		wg.Go(func() {
			for {
				uid, stop := s.queue.Get()
				if stop {
					return
				}
				if err := s.writeStatus(ctx, uid); err != nil && ctx.Err() == nil && !s.forgetIfGone(uid) {
					s.log.Log(ctx, s.logLevelFor(uid, err), "cannot write pod status", "uid", string(uid), "err", err)
					s.queue.AddRateLimited(uid)
				} else {
					s.queue.Forget(uid)
				}
				s.queue.Done(uid)
			}
		})
	}
	<-ctx.Done()
	s.queue.ShutDown()
	wg.Wait()
}

// forgetIfGone reports whether the pod has been deleted since its status was
// queued, and drops its state if so. Another pod may have its name by now, so
// an error of the API then says nothing about this one.
func (s *Writer) forgetIfGone(uid types.UID) bool {
	s.mu.Lock()
	w := s.pending[uid]
	s.mu.Unlock()
	if w == nil {
		return true
	}
	live, err := s.lister.Pods(w.namespace).Get(w.name)
	if !apierrors.IsNotFound(err) && (err != nil || live.UID == uid) {
		return false
	}
	s.Forget(uid)
	return true
}

// warnAfterRefusals is the number of refused writes after which one warning is
// logged. The first refusals may be about a pod that has just been deleted: a
// node has no rights to objects that do not exist.
const warnAfterRefusals = 3

// logLevelFor returns the log level of a failed write: debug while the API is
// unavailable, and one warning for a pod whose status is refused again and
// again.
func (s *Writer) logLevelFor(uid types.UID, err error) slog.Level {
	if !apierrors.IsInvalid(err) && !apierrors.IsForbidden(err) {
		return slog.LevelDebug
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.pending[uid]
	if w == nil {
		return slog.LevelDebug
	}
	if w.refusals++; w.refusals == warnAfterRefusals {
		return slog.LevelWarn
	}
	return slog.LevelDebug
}

// writeStatus writes the pod's latest status. A pod that has finished
// terminating is then deleted.
func (s *Writer) writeStatus(ctx context.Context, uid types.UID) error {
	s.mu.Lock()
	w := s.pending[uid]
	if w == nil || w.deleted {
		s.mu.Unlock()
		return nil
	}
	todo := *w
	s.mu.Unlock()
	live, err := s.lister.Pods(todo.namespace).Get(todo.name)
	if apierrors.IsNotFound(err) || (err == nil && live.UID != uid) {
		s.Forget(uid)
		return nil
	}
	if err != nil {
		return fmt.Errorf("read pod: %w", err)
	}
	seen := live.ResourceVersion
	if todo.written != nil && todo.baseVersion == seen {
		live = todo.written // the lister has not seen our own write yet
	}
	updated, err := s.patchStatus(ctx, live, todo.status)
	if apierrors.IsNotFound(err) {
		return nil // the lister will show it soon
	}
	if err != nil {
		return err
	}
	s.mu.Lock()
	if w := s.pending[uid]; w != nil {
		w.written, w.baseVersion = updated, seen
	}
	s.mu.Unlock()
	if !todo.finished {
		return nil
	}
	zero := int64(0)
	err = s.client.CoreV1().Pods(todo.namespace).Delete(ctx, todo.name, metav1.DeleteOptions{
		GracePeriodSeconds: &zero, Preconditions: &metav1.Preconditions{UID: &uid},
	})
	if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
		return fmt.Errorf("delete pod: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if w := s.pending[uid]; w != nil {
		w.deleted = true
	}
	return nil
}

// patchStatus sends the difference to the live status as a patch, and returns
// the updated pod.
func (s *Writer) patchStatus(ctx context.Context, live *corev1.Pod, status *corev1.PodStatus) (*corev1.Pod, error) {
	next := live.DeepCopy()
	next.Status = *status.DeepCopy()
	next.Status.Conditions = mergeConditions(live.Status.Conditions, next.Status.Conditions)
	if equalStatus(&live.Status, &next.Status) {
		return live, nil
	}
	before, err := json.Marshal(&corev1.Pod{Status: live.Status})
	if err != nil {
		return nil, fmt.Errorf("encode status: %w", err)
	}
	after, err := json.Marshal(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: live.UID}, Status: next.Status})
	if err != nil {
		return nil, fmt.Errorf("encode status: %w", err)
	}
	patch, err := strategicpatch.CreateTwoWayMergePatch(before, after, corev1.Pod{})
	if err != nil {
		return nil, fmt.Errorf("create status patch: %w", err)
	}
	updated, err := s.client.CoreV1().Pods(live.Namespace).Patch(ctx, live.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "status")
	if err != nil {
		return nil, fmt.Errorf("write pod status: %w", err)
	}
	return updated, nil
}

// mergeConditions returns the live object's conditions with the kubelet's own
// replaced by ours. Conditions of other owners, such as readiness gates, stay
// as they are.
func mergeConditions(live, ours []corev1.PodCondition) []corev1.PodCondition {
	owned := []corev1.PodConditionType{
		corev1.PodReadyToStartContainers, corev1.PodInitialized, corev1.PodReady, corev1.ContainersReady,
		corev1.PodResizePending, corev1.PodResizeInProgress, corev1.PodScheduled, corev1.AllContainersRestarting,
	}
	passing := []corev1.PodConditionType{corev1.PodResizePending, corev1.PodResizeInProgress}
	out := slices.DeleteFunc(slices.Clone(live), func(c corev1.PodCondition) bool {
		return slices.Contains(passing, c.Type) &&
			!slices.ContainsFunc(ours, func(o corev1.PodCondition) bool { return o.Type == c.Type })
	})
	for _, c := range ours {
		i := slices.IndexFunc(out, func(o corev1.PodCondition) bool { return o.Type == c.Type })
		switch {
		case i < 0:
			out = append(out, c)
		case slices.Contains(owned, c.Type):
			out[i] = c
		}
	}
	return out
}

// Latest returns a copy of the status that was queued last, or nil.
func (s *Writer) Latest(uid types.UID) *corev1.PodStatus {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w := s.pending[uid]; w != nil && w.status != nil {
		return w.status.DeepCopy()
	}
	return nil
}
