package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
)

// The large mesh has its Services in so many namespaces, and so many pods behind each.
const largeNamespaces, podsOfService = 100, 15

// runKubelets stands in for the kubelets of every third hollow node, from the one that the name numbers on. Each
// watches the pods of its node, as a worker does, and reports that they run. It ends with a pod "last-…" on any
// of them, and its latencies are those of the reports.
func (o loadOptions) runKubelets(ctx context.Context) (loadResult, error) {
	first, err := strconv.ParseInt(o.name, 10, 64)
	c, failed := o.newClient()
	if err := errors.Join(err, failed); err != nil {
		return loadResult{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, o.limit)
	defer cancel()
	var kubelets sync.WaitGroup
	defer kubelets.Wait()
	reports := &eventTimes{took: make([][]time.Duration, 1)}
	for n := first; n < o.count; n += 3 {
		w, err := c.CoreV1().Pods("").Watch(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + nameNode(n), TimeoutSeconds: new(int64(o.limit.Seconds()))})
		if err != nil {
			cancel()
			return loadResult{}, fmt.Errorf("watch pods: %w", err)
		}
		kubelets.Go(func() {
			if err := reportPods(ctx, c, w, n, reports); ctx.Err() == nil {
				reports.noteError(err)
			}
			cancel()
		})
	}
	kubelets.Wait()
	return reports.summarizeEvents(0), nil
}

// reportPods gives each pod that comes an address and the phase Running, until one is called "last-…".
func reportPods(ctx context.Context, c *kubernetes.Clientset, w watch.Interface, node int64, reports *eventTimes) error {
	defer w.Stop()
	address := netip.AddrFrom4([4]byte{100, byte(64 + node>>8), byte(node), 0})
	for e := range w.ResultChan() {
		p, ok := e.Object.(*corev1.Pod)
		switch {
		case !ok:
			return fmt.Errorf("watch pods: %v", e.Object)
		case strings.HasPrefix(p.Name, "last-"):
			return nil
		case e.Type != watch.Added:
			continue
		}
		address = address.Next()
		now := metav1.Now()
		p.Status.Phase, p.Status.PodIP, p.Status.PodIPs, p.Status.StartTime = corev1.PodRunning, address.String(), []corev1.PodIP{{IP: address.String()}}, &now
		p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: now})
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{
			Name: "c", Image: podImage, Ready: true, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: now}},
		}}
		_, err := c.CoreV1().Pods(p.Namespace).UpdateStatus(ctx, p, metav1.UpdateOptions{})
		reports.noteError(err)
		reports.mu.Lock()
		reports.took[0] = append(reports.took[0], time.Since(now.Time))
		reports.mu.Unlock()
	}
	return errors.New("watch pods: it has ended")
}

// deployServices makes Services with their pods. A worker makes the next when the last pod of the former runs; the
// latencies are from that pod's create to then.
func (o loadOptions) deployServices(ctx context.Context) (loadResult, error) {
	c, err := o.newClient()
	namespaces := make([]string, largeNamespaces)
	for i := 0; i < len(namespaces) && err == nil; i++ {
		namespaces[i], err = createNamespace(ctx, c)
	}
	if err != nil {
		return loadResult{}, err
	}
	starts := &eventTimes{took: make([][]time.Duration, o.count)}
	res := o.driveEach(ctx, func(ctx context.Context, n int64) error {
		name, namespace := "s"+strconv.FormatInt(n, 10), namespaces[n%largeNamespaces]
		_, err := c.CoreV1().Services(namespace).Create(ctx, &corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Name: name},
			Spec:       corev1.ServiceSpec{Selector: map[string]string{"app": name}, Ports: []corev1.ServicePort{{Port: 80}}},
		}, metav1.CreateOptions{})
		pods, began, last := c.CoreV1().Pods(namespace), time.Time{}, ""
		for i := 0; i < podsOfService && err == nil; i++ {
			began, last = time.Now(), name+"-"+strconv.Itoa(i)
			_, err = pods.Create(ctx, newHollowPod(last, name), metav1.CreateOptions{})
		}
		if err == nil {
			err = awaitRunning(ctx, pods, last)
			starts.took[n] = []time.Duration{time.Since(began)}
		}
		return err
	})
	started := starts.summarizeEvents(0)
	res.P50, res.P99 = started.P50, started.P99
	return res, nil
}
