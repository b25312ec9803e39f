package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"skein.dev/skein/tests/linear"
)

const (
	namespace = "default"
	// selector finds the ConfigMaps that are registers.
	selector = "chaos=register"
	keys     = 6
	// keyLife is how long clients use the same keys: the search for an order takes the
	// longer the more operations a key has.
	keyLife = 20 * time.Second
	// clientTimeout is how long a client waits. A write that has failed counts as if it took so long.
	clientTimeout = 5 * time.Second
)

// runClient reads and writes registers through one peer until ctx ends.
func (r *run) runClient(ctx context.Context, id, peer int) {
	rng := rand.New(rand.NewPCG(r.seed, uint64(1000+id)))
	for n := 0; ctx.Err() == nil; n++ {
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Duration(rng.IntN(300)) * time.Millisecond):
		}
		round := int(time.Since(r.begun) / keyLife)
		key := fmt.Sprintf("register-%d-%d", round, rng.IntN(keys))
		c := r.mesh.clientOf(peer)
		op, cancel := context.WithTimeout(ctx, clientTimeout)
		switch rng.IntN(8) {
		case 0:
			r.listRegisters(op, c, id, round)
		case 1, 2, 3:
			_, _ = r.readRegister(op, c, id, key)
		default:
			if cm, err := r.readRegister(op, c, id, key); err == nil {
				r.writeRegister(op, c, id, key, cm, fmt.Sprintf("%d-%d", id, n), rng.IntN(10) == 0)
			} else {
				r.writes.recordAttempt(clientTimeout)
			}
		}
		cancel()
	}
}

// readRegister reads a register, nil if it does not exist.
func (r *run) readRegister(ctx context.Context, c *kubernetes.Clientset, id int, key string) (*corev1.ConfigMap, error) {
	call := r.history.Tick()
	var cm corev1.ConfigMap
	req := c.CoreV1().RESTClient().Get().Namespace(namespace).Resource("configmaps").Name(key)
	err := req.MaxRetries(0).Do(ctx).Into(&cm) // a second attempt would tell of the first
	if apierrors.IsNotFound(err) {
		r.history.Add(id, call, linear.Input{Key: key, Kind: linear.Get}, linear.Output{})
		return nil, nil //nolint:nilnil // there is none
	}
	if err != nil {
		return nil, err // a read that failed says nothing
	}
	r.history.Add(id, call, linear.Input{Key: key, Kind: linear.Get}, linear.Output{Value: cm.Data["v"]})
	return &cm, nil
}

// listRegisters reads all registers of a round at once.
func (r *run) listRegisters(ctx context.Context, c *kubernetes.Clientset, id, round int) {
	call := r.history.Tick()
	var all corev1.ConfigMapList
	req := c.CoreV1().RESTClient().Get().Namespace(namespace).Resource("configmaps").Param("labelSelector", selector)
	if err := req.MaxRetries(0).Do(ctx).Into(&all); err != nil {
		return
	}
	values := map[string]string{}
	for _, cm := range all.Items {
		values[cm.Name] = cm.Data["v"]
	}
	for k := range keys {
		key := fmt.Sprintf("register-%d-%d", round, k)
		r.history.Add(id, call, linear.Input{Key: key, Kind: linear.Get}, linear.Output{Value: values[key]})
	}
}

// writeRegister creates, updates or deletes a register if it is still as in old.
func (r *run) writeRegister(ctx context.Context, c *kubernetes.Clientset, id int, key string, old *corev1.ConfigMap, value string, remove bool) {
	in := linear.Input{Key: key, Kind: linear.Swap, To: value}
	api := c.CoreV1().RESTClient()
	var req *rest.Request
	next := &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Name: key, Namespace: namespace, Labels: map[string]string{"chaos": "register"}},
		Data:       map[string]string{"v": value},
	}
	switch {
	case old == nil:
		req = api.Post().Body(next)
	case remove:
		in.From, in.To = old.Data["v"], ""
		req = api.Delete().Name(key).Body(&metav1.DeleteOptions{Preconditions: &metav1.Preconditions{ResourceVersion: &old.ResourceVersion}})
	default:
		in.From, next.ResourceVersion = old.Data["v"], old.ResourceVersion
		req = api.Put().Name(key).Body(next)
	}
	call := r.history.Tick()
	var written corev1.ConfigMap
	begun := time.Now()
	result := req.Namespace(namespace).Resource("configmaps").MaxRetries(0).Do(ctx)
	err := result.Error()
	if err == nil && in.To != "" {
		err = result.Into(&written)
	}
	if err == nil {
		r.writes.recordAttempt(time.Since(begun))
	} else if !apierrors.IsConflict(err) && !apierrors.IsAlreadyExists(err) && !apierrors.IsNotFound(err) {
		r.writes.recordAttempt(clientTimeout)
	}
	switch {
	case err == nil:
		r.history.Add(id, call, in, linear.Output{Held: true})
		r.writes.record()
		if written.ResourceVersion != "" {
			r.watched.addWrite(written.ResourceVersion, key, in.To)
		}
	case apierrors.IsConflict(err), apierrors.IsAlreadyExists(err):
		r.history.Add(id, call, in, linear.Output{Blind: true})
	case apierrors.IsNotFound(err):
		r.history.Add(id, call, in, linear.Output{})
	case !changedNothing(err):
		r.history.Add(id, call, in, linear.Output{Unknown: true})
	}
}

// changedNothing reports whether an error promises that the request had no effect.
func changedNothing(err error) bool {
	if errors.Is(err, syscall.ECONNREFUSED) {
		return true
	}
	var status apierrors.APIStatus
	if !errors.As(err, &status) {
		return false
	}
	switch status.Status().Code {
	case http.StatusServiceUnavailable, http.StatusInsufficientStorage, http.StatusTooManyRequests:
		message := status.Status().Message
		return !strings.Contains(message, "unknown") && !strings.Contains(message, "may still be applied")
	}
	return false
}
