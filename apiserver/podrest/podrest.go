// Package podrest serves the subresources of pods that are more than a change
// of the object: binding, eviction, and the streams of the kubelet (logs, exec,
// attach, port-forward, proxy).
//
// Its invariant: a stream goes to the kubelet of the pod's node over mutual
// TLS, and its bytes are not changed.
package podrest

import (
	"context"
	"crypto/tls"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	genericregistry "k8s.io/apiserver/pkg/registry/generic/registry"
	"k8s.io/apiserver/pkg/registry/rest"

	"skein.dev/skein/api/trust"
)

// Pods serves the subresources of pods.
type Pods struct {
	Store *genericregistry.Store
	// Node returns a node from the replica, nil if it does not exist.
	Node func(name string) *corev1.Node
	// TLS configures connections to kubelets, and Port overrides the port that
	// their nodes report. With a nil TLS kubelets cannot be reached. CA signs their
	// certificates; nil: the authorities in TLS do.
	TLS  *tls.Config
	CA   *trust.Bundle
	Port int32
	// Authorizer authorizes streams that begin with a GET request.
	Authorizer authorizer.Authorizer
	// Proxies is shared with [ServiceProxy].
	Proxies *ProxyBudget
}

// Storages returns the REST storages by path.
func (p *Pods) Storages() map[string]rest.Storage {
	return map[string]rest.Storage{
		"bindings":         &bindings{&binding{p}},
		"pods/binding":     &binding{p},
		"pods/log":         &logs{p},
		"pods/exec":        &stream{Pods: p, kind: exec},
		"pods/attach":      &stream{Pods: p, kind: attach},
		"pods/portforward": &stream{Pods: p, kind: forward},
		"pods/proxy": &proxied{
			options: func() runtime.Object { return &corev1.PodProxyOptions{} }, locate: p.locatePod, budget: p.Proxies,
		},
	}
}

// getPod returns a pod for a request that its kubelet will answer. Without a quorum the pod
// does as this replica last had it: the kubelet knows by itself which containers run.
func (p *Pods) getPod(ctx context.Context, name string) (*corev1.Pod, error) {
	obj, err := p.Store.Get(ctx, name, &metav1.GetOptions{})
	if apierrors.IsServiceUnavailable(err) {
		obj, err = p.Store.Get(ctx, name, &metav1.GetOptions{ResourceVersion: "0"})
	}
	if err != nil {
		return nil, err
	}
	pod, ok := obj.(*corev1.Pod)
	if !ok {
		return nil, apierrors.NewInternalError(fmt.Errorf("pod is a %T", obj))
	}
	return pod, nil
}

func setCondition(s *corev1.PodStatus, c corev1.PodCondition) {
	c.LastTransitionTime = metav1.Now()
	for i := range s.Conditions {
		if s.Conditions[i].Type != c.Type {
			continue
		}
		if s.Conditions[i].Status == c.Status {
			c.LastTransitionTime = s.Conditions[i].LastTransitionTime
		}
		s.Conditions[i] = c
		return
	}
	s.Conditions = append(s.Conditions, c)
}
