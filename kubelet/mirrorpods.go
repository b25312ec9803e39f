package kubelet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/api/mirrorpod"
	"skein.dev/skein/internal/lib/backoff"
	"skein.dev/skein/kubelet/lifecycle"
	"skein.dev/skein/kubelet/staticpod"
)

// mirrorPods keeps one mirror pod in the API for each static pod of the node, and no others.
type mirrorPods struct {
	k             *Kubelet
	syncRequested chan struct{}

	mu     sync.Mutex // guards the fields below
	static []*corev1.Pod
	inAPI  map[types.NamespacedName]*corev1.Pod
}

func newMirrorPods(k *Kubelet) *mirrorPods {
	return &mirrorPods{k: k, syncRequested: make(chan struct{}, 1), inAPI: map[types.NamespacedName]*corev1.Pod{}}
}

// setStaticPods says which pods need mirrors.
func (m *mirrorPods) setStaticPods(pods []*corev1.Pod) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.static = pods
	wakeWaiter(m.syncRequested)
}

// updateMirror takes a mirror from the informer. Its static pod then writes its status
// again, if the mirror has another.
func (m *mirrorPods) updateMirror(mirror *corev1.Pod, gone bool) {
	m.mu.Lock()
	if m.inAPI[staticpod.NameOf(mirror)] = mirror; gone {
		delete(m.inAPI, staticpod.NameOf(mirror))
		m.k.status.Forget(mirror.UID)
	}
	m.mu.Unlock()
	wakeWaiter(m.syncRequested)
	m.k.workers.syncPodByUID(mirrorpod.UIDOnNode(mirror))
}

// findMirror returns the mirror of a static pod, or nil.
func (m *mirrorPods) findMirror(pod *corev1.Pod) *corev1.Pod {
	m.mu.Lock()
	defer m.mu.Unlock()
	if mirror := m.inAPI[staticpod.NameOf(pod)]; mirror != nil && mirrorpod.UIDOnNode(mirror) == pod.UID {
		return mirror
	}
	return nil
}

// The pause after a failure doubles each time. The first failures are usual: the Node has
// not been registered yet.
const (
	mirrorRetry     = 250 * time.Millisecond
	mirrorRetryWarn = 8 * time.Second
	mirrorRetryMax  = 30 * time.Second
)

// run makes and deletes mirrors until ctx ends.
func (m *mirrorPods) run(ctx context.Context) {
	pause := backoff.New(mirrorRetry, mirrorRetryMax)
	for {
		var retry <-chan time.Time
		if err := m.syncMirrors(ctx); err == nil {
			pause.Reset()
		} else {
			if pause.Current() == mirrorRetryWarn && ctx.Err() == nil {
				m.k.log.WarnContext(ctx, "a static pod's mirror pod is out of date", "err", err)
			}
			retry = time.After(pause.Next())
		}
		select {
		case <-ctx.Done():
			return
		case <-m.syncRequested:
		case <-retry:
		}
	}
}

func (m *mirrorPods) syncMirrors(ctx context.Context) error {
	m.mu.Lock()
	static, mirrors := m.static, maps.Clone(m.inAPI)
	m.mu.Unlock()
	var errs []error
	for name, mirror := range mirrors {
		if !m.isOutdated(mirror, static) {
			continue
		}
		err := m.k.cfg.Kit.Client.CoreV1().Pods(name.Namespace).Delete(ctx, name.Name, metav1.DeleteOptions{
			GracePeriodSeconds: new(int64(0)), Preconditions: &metav1.Preconditions{UID: &mirror.UID},
		})
		if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
			errs = append(errs, fmt.Errorf("delete mirror pod %s: %w", name, err))
		}
	}
	for _, pod := range static {
		if mirrors[staticpod.NameOf(pod)] != nil {
			continue // one that was deleted above is replaced when the informer has seen that
		}
		node, err := m.k.node.lister.Get(m.k.cfg.NodeName)
		if err == nil {
			_, err = m.k.cfg.Kit.Client.CoreV1().Pods(pod.Namespace).Create(ctx, staticpod.NewMirror(pod, node), metav1.CreateOptions{})
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("create mirror pod %s: %w", staticpod.NameOf(pod), err))
		}
	}
	return errors.Join(errs...)
}

// isOutdated reports whether a mirror must go: somebody has deleted it, it stands for no
// pod, or it has a final phase, which the API never takes back, and its pod runs again.
func (m *mirrorPods) isOutdated(mirror *corev1.Pod, static []*corev1.Pod) bool {
	uid := mirrorpod.UIDOnNode(mirror)
	if mirror.DeletionTimestamp != nil || !slices.ContainsFunc(static, func(p *corev1.Pod) bool { return p.UID == uid }) {
		return true
	}
	w := m.k.workers.findWorker(mirror.Namespace, mirror.Name)
	return hasEnded(mirror) && w != nil && !hasEnded(w.currentPod())
}

// reportStatus queues the status of a plan for the API. A static pod keeps it itself, as
// the state machine goes by what was reported, and its mirror gets a copy.
func (w *podWorker) reportStatus(pod *corev1.Pod, plan *lifecycle.Plan) {
	w.k.metrics.countTerminations(cmp.Or(w.lastStatus, &pod.Status), &plan.Status)
	w.lastStatus = &plan.Status
	if !mirrorpod.IsStatic(pod) {
		w.k.status.Set(pod, &plan.Status, plan.Clean)
		return
	}
	w.mu.Lock()
	w.pod = withStatus(w.pod, &plan.Status)
	w.mu.Unlock()
	if mirror := w.k.static.mirrors.findMirror(pod); mirror != nil {
		status := plan.Status.DeepCopy()
		status.QOSClass = mirror.Status.QOSClass // admission may have given the mirror other resources
		w.k.status.Set(mirror, status, false)
	}
}

// podForPolicies returns the pod as network policies know it: a static one by its mirror's UID.
func (w *podWorker) podForPolicies(pod *corev1.Pod) *corev1.Pod {
	if !mirrorpod.IsStatic(pod) {
		return pod
	}
	out := *pod
	if mirror := w.k.static.mirrors.findMirror(pod); mirror != nil {
		out.UID = mirror.UID
	}
	return &out
}
