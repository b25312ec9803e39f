package nodelifecycle

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/api/attachment"
	"skein.dev/skein/api/fencing"
	"skein.dev/skein/api/fencing/rule"
	"skein.dev/skein/api/member"
	"skein.dev/skein/controllers/pods"
)

// Fencing is what it takes to replace pods that must not run twice (package fencing).
type Fencing struct {
	Losses Losses
	// LeaseTime is for how long after its last request a machine may run such pods; 0: such
	// pods are replaced only when a human says that their machine is off.
	LeaseTime time.Duration
}

// Losses keeps on record which machines are lost. While one is, no peer lets it run pods that
// must not run twice; a machine that asks for that is not lost, and its record goes.
type Losses interface {
	// RecordLoss returns the revision of the record, of one that is there already too. It has
	// seen the record committed when it returns.
	RecordLoss(ctx context.Context, node string) (revision int64, err error)
	// LossStands reports whether the record of that revision is there, by a linearizable read.
	LossStands(ctx context.Context, node string, revision int64) (bool, error)
}

// loss is a machine that this controller has recorded as lost, or found recorded.
type loss struct {
	revision int64     // 0: the machine was back
	seen     time.Time // by the monotonic clock of this peer: nothing is taken over from another
}

// fenceNode records that the node's machine is lost, if it may run pods that must not run
// twice, and returns Fenced once they have certainly ended; before that, after how long.
func (c *Controller) fenceNode(ctx context.Context, node *corev1.Node, peers []member.Peer) (Health, time.Duration, error) {
	d := c.fencing.LeaseTime
	fenced := func(p *corev1.Pod) bool { return rule.OnRecord(p) == rule.Stop }
	if d == 0 || c.fencing.Losses == nil || member.Find(peers, node.Name) == nil || !slices.ContainsFunc(c.pods.ListOnNode(node.Name), fenced) {
		return Lost, 0, nil
	}
	c.mu.Lock()
	l, known := c.losses[node.Name]
	c.mu.Unlock()
	if known && l.revision == 0 { // it reaches others, if not this peer
		if left := fencing.LossWait(d) - time.Since(l.seen); left > 0 {
			return Lost, left, nil
		}
		known = false
	}
	if !known {
		revision, err := c.fencing.Losses.RecordLoss(ctx, node.Name)
		if err != nil {
			return Lost, 0, fmt.Errorf("fence node: %w", err)
		}
		l = loss{revision: revision, seen: time.Now()}
		c.noteLoss(node.Name, l)
		c.kit.Log.InfoContext(ctx, "node is lost, its guard stops the pods that must not run twice", "node", node.Name, "within", fencing.LossWait(d))
	}
	if left := fencing.LossWait(d) - time.Since(l.seen); left > 0 {
		return Lost, left, nil
	}
	return Fenced, 0, nil
}

// releaseClaims lists the claims of the pod on its lost node, before the pod is deleted: then
// nothing else tells that the volumes are free.
func (c *Controller) releaseClaims(ctx context.Context, node string, pod *corev1.Pod) error {
	if len(attachment.ClaimNames(pod)) == 0 {
		return nil
	}
	live, err := c.kit.Client.CoreV1().Nodes().Get(ctx, node, metav1.GetOptions{})
	if err != nil {
		return fmt.Errorf("release volumes of pod %s/%s: %w", pod.Namespace, pod.Name, err)
	}
	have := strings.FieldsFunc(live.Annotations[attachment.ReleasedAnnotation], func(r rune) bool { return r == ',' })
	all := slices.Clone(have)
	for _, name := range attachment.ClaimNames(pod) {
		if claim := pod.Namespace + "/" + name; !slices.Contains(all, claim) {
			all = append(all, claim)
		}
	}
	if len(all) == len(have) {
		return nil
	}
	return c.annotateReleased(ctx, node, strings.Join(all, ","))
}

// annotateReleased sets the annotation of a node; nil removes it.
func (c *Controller) annotateReleased(ctx context.Context, node string, claims any) error {
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": map[string]any{attachment.ReleasedAnnotation: claims}}})
	if err != nil {
		return fmt.Errorf("encode released volumes: %w", err)
	}
	_, err = c.kit.Client.CoreV1().Nodes().Patch(ctx, node, types.MergePatchType, patch, metav1.PatchOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("write released volumes of node %s: %w", node, err)
	}
	return nil
}

func (c *Controller) noteLoss(node string, l loss) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.losses[node] = l
}

// endLoss takes in that the node is not lost.
func (c *Controller) endLoss(ctx context.Context, node *corev1.Node) error {
	c.mu.Lock()
	delete(c.losses, node.Name)
	c.mu.Unlock()
	if _, ok := node.Annotations[attachment.ReleasedAnnotation]; !ok {
		return nil
	}
	return c.annotateReleased(ctx, node.Name, nil)
}

// replaceFenced deletes a pod that its node's guard has ended. The order is what makes it
// safe: pod was read first, then the record is; and the deletion fails if the pod has changed
// since. A kubelet that is back changes it before it starts it again.
func (c *Controller) replaceFenced(ctx context.Context, node *corev1.Node, pod *corev1.Pod) error {
	c.mu.Lock()
	l := c.losses[node.Name]
	c.mu.Unlock()
	stands, err := c.fencing.Losses.LossStands(ctx, node.Name, l.revision)
	if err != nil {
		return fmt.Errorf("replace pod %s/%s: %w", pod.Namespace, pod.Name, err)
	}
	if !stands {
		c.noteLoss(node.Name, loss{seen: time.Now()})
		return nil
	}
	if err := c.releaseClaims(ctx, node.Name, pod); err != nil {
		return err
	}
	c.kit.Recorder.Eventf(pod, nil, corev1.EventTypeWarning, "Fenced", "Replacing",
		"Node %s is lost, and its guard has stopped this pod by now: it will be recreated on another node", node.Name)
	err = c.kit.Client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, metav1.DeleteOptions{
		GracePeriodSeconds: new(int64), Preconditions: &metav1.Preconditions{UID: &pod.UID, ResourceVersion: &pod.ResourceVersion},
	})
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err != nil { // a conflict, too: it is looked at again
		return fmt.Errorf("replace pod %s/%s: %w", pod.Namespace, pod.Name, err)
	}
	// One with finalizers is still there: a Job counts it when it reads that it has failed.
	return pods.FinalStatus{
		Failed: true, Reason: "DeletionByTaintManager", Message: "Taint manager: its node is lost, and its guard has stopped the pod",
	}.Write(ctx, c.kit.Client.CoreV1(), pod)
}
