package podprobe

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/api/status"
	"skein.dev/skein/internal/host/podprobe/verdict"
	"skein.dev/skein/network"
)

// apiTimeout bounds a request to the API, and is the pause after one that has failed.
const apiTimeout = 5 * time.Second

// findCondition returns the probe's condition, or nil: a healthy Node has none.
func findCondition(node *corev1.Node) *corev1.NodeCondition {
	for i := range node.Status.Conditions {
		if c := &node.Status.Conditions[i]; c.Type == status.PodTrafficFails && c.Status == corev1.ConditionTrue {
			return c
		}
	}
	return nil
}

// readFinding returns the verdict that a Node shows.
func readFinding(node *corev1.Node) verdict.Verdict {
	c := findCondition(node)
	if c == nil {
		return verdict.Verdict{}
	}
	step, atFault := status.ParseProbeReason(c.Reason)
	return verdict.Verdict{Step: step, AtFault: atFault, Message: c.Message}
}

// nodeHandler has this machine's Node compared with the verdict when it changes. A new finding of
// another machine starts a round, because that machine takes our silence for a sign of health.
func (p *Probe) nodeHandler() cache.ResourceEventHandler {
	handle := func(before, after any) {
		node, ok := after.(*corev1.Node)
		if !ok {
			return
		}
		if node.Name == string(p.cfg.Name) {
			wakeReader(p.outdated)
		} else if old, ok := before.(*corev1.Node); ok && readFinding(old) != readFinding(node) {
			wakeReader(p.changed)
		}
	}
	return cache.ResourceEventHandlerFuncs{AddFunc: func(obj any) { handle(nil, obj) }, UpdateFunc: handle}
}

// publishVerdicts keeps the Node's condition equal to the verdict until ctx ends.
func (p *Probe) publishVerdicts(ctx context.Context) {
	for {
		if err := p.writeCondition(ctx); err != nil {
			p.cfg.Log.DebugContext(ctx, "cannot write the node's condition yet", "err", err)
			if sleep.For(ctx, apiTimeout) != nil {
				return
			}
			continue
		}
		select {
		case <-ctx.Done():
			return
		case <-p.outdated:
		}
	}
}

// writeCondition writes or removes the condition if the Node shows another verdict. The change also
// wakes the kubelet, which then sets Ready.
func (p *Probe) writeCondition(ctx context.Context) error {
	node, err := p.nodes.Get(string(p.cfg.Name))
	if apierrors.IsNotFound(err) {
		return nil // the kubelet has not made it yet
	}
	if err != nil {
		return fmt.Errorf("read own node: %w", err)
	}
	p.mu.Lock()
	want := p.verdict
	p.mu.Unlock()
	if readFinding(node) == want {
		return nil
	}
	var condition any = map[string]string{"type": status.PodTrafficFails, "$patch": "delete"}
	if now := metav1.Now(); want != (verdict.Verdict{}) {
		condition = corev1.NodeCondition{
			Type: status.PodTrafficFails, Status: corev1.ConditionTrue, Reason: want.Reason(), Message: want.Message,
			LastHeartbeatTime: now, LastTransitionTime: now,
		}
	}
	patch, err := json.Marshal(map[string]any{"status": map[string]any{"conditions": []any{condition}}})
	if err != nil {
		return fmt.Errorf("encode condition: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, apiTimeout)
	defer cancel()
	if _, err := p.cfg.Client.CoreV1().Nodes().PatchStatus(ctx, node.Name, patch); err != nil {
		return fmt.Errorf("write condition of own node: %w", err)
	}
	return nil
}

// assignBlame decides by their Nodes what it means that the pod ranges of these machines are
// silent. It reads them from the API, so that a stale replica or a lost quorum blames nobody.
func (p *Probe) assignBlame(ctx context.Context, asked []network.Peer) verdict.Outcome {
	ctx, cancel := context.WithTimeout(ctx, apiTimeout)
	defer cancel()
	var others []verdict.Other
	for _, peer := range asked {
		node, err := p.cfg.Client.CoreV1().Nodes().Get(ctx, string(peer.Name), metav1.GetOptions{})
		if err != nil {
			return verdict.Unknown
		}
		others = append(others, verdict.Other{
			Ready: component.IsReady(node), Probes: node.Status.NodeInfo.KubeletVersion == p.cfg.Version,
			Prompt: !peer.Worker, Finding: readFinding(node),
		})
	}
	var published time.Duration
	if node, err := p.nodes.Get(string(p.cfg.Name)); err == nil && readFinding(node).Step == status.PodOverlay {
		published = time.Since(findCondition(node).LastTransitionTime.Time)
	}
	return verdict.Blame(others, published)
}
