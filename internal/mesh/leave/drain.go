package leave

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/internal/mesh/roster"
)

const (
	// drainPause is between two looks at the pods that end.
	drainPause = 200 * time.Millisecond
	// evictPause is before an eviction that was refused is asked for again.
	evictPause = time.Second
)

// staysToTheEnd reports whether a pod goes with its node and not before: a
// DaemonSet would make it anew at once, and a static pod is the node's own.
func staysToTheEnd(pod *corev1.Pod) bool {
	owner := metav1.GetControllerOf(pod)
	_, static := pod.Annotations[corev1.MirrorPodAnnotationKey]
	return static || owner != nil && owner.Kind == "DaemonSet"
}

// isLostWithNode reports whether a pod that still has work to do runs nowhere any
// more once its node is gone, because no controller makes it anew.
func isLostWithNode(pod *corev1.Pod) bool {
	done := pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
	return !done && !staysToTheEnd(pod) && metav1.GetControllerOf(pod) == nil
}

// drainNode ends the pods of the node, except those that stay to its end, and waits
// until they are gone. Like `kubectl drain` it asks for their eviction, which a
// PodDisruptionBudget refuses while too few other pods run; with force it deletes
// them. Pods that no controller makes anew go last: until then the peer may still
// stay, and nothing is lost.
func (l *leaving) drainNode(ctx context.Context) error {
	told := map[string]string{}
	for {
		pods, err := roster.ListPods(ctx, l.client, l.name)
		if err != nil {
			return err
		}
		pods = slices.DeleteFunc(pods, func(p corev1.Pod) bool { return staysToTheEnd(&p) })
		if len(pods) == 0 {
			return nil
		}
		wait := drainPause
		held := map[string]string{}
		for _, pod := range chooseNext(pods) {
			refusal, err := l.endPod(ctx, &pod)
			if err != nil {
				return err
			}
			if name := pod.Namespace + "/" + pod.Name; refusal != "" {
				held[name], wait = refusal, evictPause
				if told[name] != refusal {
					l.say(name + " cannot be evicted yet: " + refusal)
				}
			}
		}
		told = held
		if err := sleep.For(ctx, wait); err != nil {
			return explainDrain(l.name, pods, held, err)
		}
	}
}

// chooseNext returns the pods to end now: first those that run again elsewhere.
func chooseNext(pods []corev1.Pod) []corev1.Pod {
	remade := slices.DeleteFunc(slices.Clone(pods), func(p corev1.Pod) bool { return isLostWithNode(&p) })
	if len(remade) > 0 {
		return remade
	}
	return pods
}

// endPod asks for the end of a pod, unless it is ending. It returns what forbids that
// for now, "" if nothing does.
func (l *leaving) endPod(ctx context.Context, pod *corev1.Pod) (refusal string, err error) {
	if pod.DeletionTimestamp != nil {
		return "", nil
	}
	options := metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(pod.UID))}
	if l.ignoreBudgets {
		err = l.client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, options)
	} else {
		err = l.client.PolicyV1().Evictions(pod.Namespace).Evict(ctx, &policyv1.Eviction{
			ObjectMeta: metav1.ObjectMeta{Namespace: pod.Namespace, Name: pod.Name}, DeleteOptions: &options,
		})
	}
	switch {
	case err == nil, apierrors.IsNotFound(err), apierrors.IsConflict(err):
		return "", nil
	case apierrors.IsTooManyRequests(err) && apierrors.HasStatusCause(err, policyv1.DisruptionBudgetCause):
		cause, _ := apierrors.StatusCause(err, policyv1.DisruptionBudgetCause)
		return cmp.Or(cause.Message, err.Error()), nil
	}
	return "", fmt.Errorf("evict pod %s/%s: %w", pod.Namespace, pod.Name, err)
}

// explainDrain names the pods for which a drain has waited in vain, those first that a
// PodDisruptionBudget holds.
func explainDrain(node string, pods []corev1.Pod, held map[string]string, why error) error {
	var names []string
	for _, pod := range pods {
		name := pod.Namespace + "/" + pod.Name
		if refusal := held[name]; refusal != "" {
			names = slices.Insert(names, 0, name+" ("+refusal+")")
		} else {
			names = append(names, name)
		}
	}
	err := fmt.Errorf("pods on %s have not terminated: %s: %w", node, strings.Join(names[:min(len(names), 5)], ", "), why)
	if len(held) > 0 {
		return hint.Add(err, "run more pods of that workload elsewhere, or use --force to terminate them anyway")
	}
	return err
}
