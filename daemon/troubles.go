package daemon

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/sleep"
	"skein.dev/skein/api/status"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/userfile"
)

// partsFailing is the condition of a Node that is True while parts of its peer
// do not run, as the node problem detector has such conditions.
const partsFailing corev1.NodeConditionType = status.PartsFailing

// unusedFiles stands among the parts for the administrator's files that are not used. They have a
// condition of their own, which leaves the peer healthy: a stray file must not roll an upgrade back.
const unusedFiles = "unused-files"

// troubles are the parts of this peer that fail again and again.
type troubles struct {
	changed chan struct{}

	mu      sync.Mutex // guards the field below
	failing map[string]error
}

func newTroubles() *troubles {
	return &troubles{changed: make(chan struct{}, 1), failing: map[string]error{}}
}

// reporterFor returns the Part.Report of one component.
func (t *troubles) reporterFor(part string) func(error) {
	return func(err error) {
		t.mu.Lock()
		if err == nil {
			delete(t.failing, part)
		} else {
			t.failing[part] = err
		}
		t.mu.Unlock()
		select {
		case t.changed <- struct{}{}:
		default:
		}
	}
}

// nodeConditions say on a Node what fails. Without a working network no pod can
// start there: upstream's own condition keeps them away.
func (t *troubles) nodeConditions(now time.Time) []corev1.NodeCondition {
	t.mu.Lock()
	defer t.mu.Unlock()
	components := corev1.NodeCondition{Type: partsFailing, Status: corev1.ConditionFalse, Reason: "PartsRun", Message: "all components of the peer are running"}
	var words []string
	for _, name := range slices.Sorted(maps.Keys(t.failing)) {
		if name != unusedFiles {
			words = append(words, name+": "+parts.FirstLine(t.failing[name]))
		}
	}
	if len(words) > 0 {
		components.Status, components.Reason, components.Message = corev1.ConditionTrue, "PartFails", strings.Join(words, "; ")
	}
	network := corev1.NodeCondition{Type: corev1.NodeNetworkUnavailable, Status: corev1.ConditionFalse, Reason: "NetworkRuns", Message: "the pod network is ready"}
	if err := t.failing["network"]; err != nil {
		network.Status, network.Reason, network.Message = corev1.ConditionTrue, "NetworkFails", parts.FirstLine(err)
	}
	files := corev1.NodeCondition{Type: userfile.NotUsedCondition, Status: corev1.ConditionFalse, Reason: "FilesAreUsed", Message: "all files are used"}
	if err := t.failing[unusedFiles]; err != nil {
		files.Status, files.Reason, files.Message = corev1.ConditionTrue, "FileNotUsed", err.Error()
	}
	all := []corev1.NodeCondition{components, network, files}
	if err := t.failing["kubelet"]; err != nil { // it cannot say so itself; once it runs, it says that it does
		all = append(all, corev1.NodeCondition{
			Type: corev1.NodeReady, Status: corev1.ConditionFalse, Reason: "KubeletNotReady", Message: "the kubelet is not running: " + parts.FirstLine(err),
		})
	}
	for i := range all {
		all[i].LastHeartbeatTime, all[i].LastTransitionTime = metav1.NewTime(now), metav1.NewTime(now)
	}
	return all
}

// showTroubles keeps the conditions of the peer's Node true to t. A Node that
// never had a trouble has none of them.
func (n *node) showTroubles(ctx context.Context) error {
	for {
		if err := n.writeTroubles(ctx); err != nil {
			n.log.DebugContext(ctx, "cannot write the node's conditions yet", "err", err)
			if sleep.For(ctx, 5*time.Second) != nil {
				return nil //nolint:nilerr // ctx has ended
			}
			continue
		}
		select {
		case <-ctx.Done():
			return nil
		case <-n.troubles.changed:
		}
	}
}

func (n *node) writeTroubles(ctx context.Context) error {
	node, err := n.informers.Core().V1().Nodes().Lister().Get(string(n.record.Name))
	want := n.troubles.nodeConditions(time.Now())
	limits := n.datapath.Limits()
	if apierrors.IsNotFound(err) && showsAlready(nil, want) && limits == "" {
		return nil // the kubelet has not made it yet
	}
	if err != nil {
		return fmt.Errorf("read own node: %w", err)
	}
	want = append(want, userspaceCondition(limits, node.Status.Conditions, time.Now())...)
	if showsAlready(node.Status.Conditions, want) {
		return nil
	}
	patch, err := json.Marshal(map[string]any{"status": map[string]any{"conditions": want}})
	if err != nil {
		return fmt.Errorf("encode conditions: %w", err)
	}
	if _, err := n.client.CoreV1().Nodes().PatchStatus(ctx, node.Name, patch); err != nil {
		return fmt.Errorf("write conditions of own node: %w", err)
	}
	return nil
}

// userspaceCondition returns the condition that says what does not work while the daemon forwards
// Services, or that this is over; none if have needs no change.
func userspaceCondition(limits string, have []corev1.NodeCondition, now time.Time) []corev1.NodeCondition {
	c := corev1.NodeCondition{
		Type: status.UserspaceProxy, Status: corev1.ConditionTrue, Reason: "DaemonForwards", Message: limits,
		LastHeartbeatTime: metav1.NewTime(now), LastTransitionTime: metav1.NewTime(now),
	}
	if limits == "" {
		c.Status, c.Reason, c.Message = corev1.ConditionFalse, "KernelForwards", "the kernel forwards Services"
	}
	if want := []corev1.NodeCondition{c}; !showsAlready(have, want) {
		return want
	}
	return nil
}

// showsAlready reports whether have says what want does; a condition that is
// missing says that all is well.
func showsAlready(have, want []corev1.NodeCondition) bool {
	for _, w := range want {
		i := slices.IndexFunc(have, func(c corev1.NodeCondition) bool { return c.Type == w.Type })
		switch {
		case i < 0 && w.Status == corev1.ConditionFalse:
		case i < 0 || have[i].Status != w.Status || w.Status == corev1.ConditionTrue && have[i].Message != w.Message:
			return false
		}
	}
	return true
}
