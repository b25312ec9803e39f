// Package extender calls scheduler extenders: servers of others that filter and score nodes for a
// pod, and may bind it.
//
// Its invariant: an extender is not trusted. A call ends by its timeout, an answer is bounded in
// size, and it counts only for the nodes that were asked about and within the range of scores.
package extender

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/transport"
	configv1 "k8s.io/kube-scheduler/config/v1"
	extenderv1 "k8s.io/kube-scheduler/extender/v1"
	"k8s.io/utils/ptr"
)

const (
	defaultTimeout = 5 * time.Second // upstream's
	maxAnswerBytes = 64 << 20        // it may repeat all nodes
)

// Extender is the client of one extender.
type Extender configv1.Extender

// Concerns reports whether the extender is to be asked about a pod: it names no resources, or a
// container asks for one of them.
func (e *Extender) Concerns(pod *corev1.Pod) bool {
	return len(e.ManagedResources) == 0 || slices.ContainsFunc(slices.Concat(pod.Spec.Containers, pod.Spec.InitContainers), func(c corev1.Container) bool {
		return slices.ContainsFunc(e.ManagedResources, func(r configv1.ExtenderManagedResource) bool {
			_, requested := c.Resources.Requests[corev1.ResourceName(r.Name)]
			_, limited := c.Resources.Limits[corev1.ResourceName(r.Name)]
			return requested || limited
		})
	})
}

// Filter returns the reason of each node that the extender does not keep.
func (e *Extender) Filter(ctx context.Context, pod *corev1.Pod, nodes []*corev1.Node) (map[string]string, error) {
	var answer extenderv1.ExtenderFilterResult
	if err := e.callVerb(ctx, e.FilterVerb, e.newArgs(pod, nodes), &answer); err != nil {
		return nil, err
	}
	if answer.Error != "" {
		return nil, e.wrapError(e.FilterVerb, errors.New(shortenText(answer.Error)))
	}
	kept := map[string]bool{}
	for _, name := range ptr.Deref(answer.NodeNames, nil) {
		kept[name] = true
	}
	if answer.Nodes != nil {
		for i := range answer.Nodes.Items {
			kept[answer.Nodes.Items[i].Name] = true
		}
	}
	refusals := map[string]string{}
	for _, n := range nodes {
		if !kept[n.Name] {
			refusals[n.Name] = shortenText(cmp.Or(answer.FailedAndUnresolvableNodes[n.Name], answer.FailedNodes[n.Name], "node(s) were refused by an extender"))
		}
	}
	return refusals, nil
}

// Prioritize returns scores of nodes from 0 to 100, times the extender's weight.
func (e *Extender) Prioritize(ctx context.Context, pod *corev1.Pod, nodes []*corev1.Node) (map[string]int64, error) {
	var answer extenderv1.HostPriorityList
	if err := e.callVerb(ctx, e.PrioritizeVerb, e.newArgs(pod, nodes), &answer); err != nil {
		return nil, err
	}
	scores := map[string]int64{}
	for _, h := range answer {
		score := min(max(h.Score, extenderv1.MinExtenderPriority), extenderv1.MaxExtenderPriority)
		scores[h.Host] = e.Weight * score * 100 / extenderv1.MaxExtenderPriority
	}
	return scores, nil
}

// Bind has the extender bind the pod to the node.
func (e *Extender) Bind(ctx context.Context, pod *corev1.Pod, node string) error {
	var answer extenderv1.ExtenderBindingResult
	args := extenderv1.ExtenderBindingArgs{PodName: pod.Name, PodNamespace: pod.Namespace, PodUID: pod.UID, Node: node}
	if err := e.callVerb(ctx, e.BindVerb, args, &answer); err != nil {
		return err
	}
	if answer.Error != "" {
		return e.wrapError(e.BindVerb, errors.New(shortenText(answer.Error)))
	}
	return nil
}

// newArgs names the nodes to an extender that knows them itself, and sends them to the others.
func (e *Extender) newArgs(pod *corev1.Pod, nodes []*corev1.Node) extenderv1.ExtenderArgs {
	if e.NodeCacheCapable {
		names := make([]string, len(nodes))
		for i, n := range nodes {
			names[i] = n.Name
		}
		return extenderv1.ExtenderArgs{Pod: pod, NodeNames: &names}
	}
	list := &corev1.NodeList{Items: make([]corev1.Node, len(nodes))}
	for i, n := range nodes {
		list.Items[i] = *n
	}
	return extenderv1.ExtenderArgs{Pod: pod, Nodes: list}
}

func (e *Extender) callVerb(ctx context.Context, verb string, args, answer any) error {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(e.HTTPTimeout.Duration, defaultTimeout))
	defer cancel()
	if err := e.postJSON(ctx, strings.TrimRight(e.URLPrefix, "/")+"/"+verb, args, answer); err != nil {
		return e.wrapError(verb, err)
	}
	return nil
}

func (e *Extender) postJSON(ctx context.Context, url string, args, answer any) error {
	tls := ptr.Deref(e.TLSConfig, configv1.ExtenderTLSConfig{})
	via, err := transport.New(&transport.Config{TLS: transport.TLSConfig{ // the library keeps connections by these values
		Insecure: tls.Insecure, ServerName: tls.ServerName, CAFile: tls.CAFile, CAData: tls.CAData,
		CertFile: tls.CertFile, CertData: tls.CertData, KeyFile: tls.KeyFile,
	}})
	if err != nil {
		return err
	}
	body, err := json.Marshal(args)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := via.RoundTrip(req) // a redirect is not followed
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("status %d", resp.StatusCode)
	}
	return json.NewDecoder(io.LimitReader(resp.Body, maxAnswerBytes)).Decode(answer)
}

func (e *Extender) wrapError(verb string, err error) error {
	return fmt.Errorf("extender %s: %s: %w", e.URLPrefix, verb, err)
}

// shortenText cuts what an extender says to a length that fits into an event.
func shortenText(text string) string { return fmt.Sprintf("%.200s", text) }
