package fence

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/api/attachment"
	"skein.dev/skein/api/component"
	"skein.dev/skein/api/fencing"
	"skein.dev/skein/api/fencing/rule"
	"skein.dev/skein/guard"
	"skein.dev/skein/kubelet/spec"
)

// Config says whose pods are fenced, and how.
type Config struct {
	// Kit is the kubelet's: its client may write the status of this node's pods.
	Kit        component.Kit
	LeaseTime  time.Duration // 0: no pod is fenced
	StateDir   string        // of the guard
	CgroupRoot string
	// CountVoters returns how many peers vote in the store. It is nil on a machine that cannot know,
	// which fences no pod.
	CountVoters func() int
	Log         *slog.Logger
}

// Pods has this machine's pods fenced that must not run twice: the guard's watchdog kills
// them when no peer renews its lease. A pod is fenced before its status says so, and the status no
// longer says so before the watchdog lets go of it: what a controller replaces, the watchdog kills.
type Pods struct {
	Config
	told fencing.Uptime // the term of which it was told last that its pods were ended

	mu sync.Mutex // guards the field below
	// written has the term of the lease under which a pod's status was written last.
	written map[types.UID]fencing.Uptime
}

// NewPods returns the watchdog's client. It must be called before the kit's informers start.
func NewPods(c Config) *Pods {
	if c.CountVoters == nil {
		c.LeaseTime = 0
	} else {
		c.Kit.Informers.Core().V1().PersistentVolumeClaims().Informer()
		c.Kit.Informers.Core().V1().PersistentVolumes().Informer()
		c.Kit.Informers.Storage().V1().CSIDrivers().Informer()
	}
	return &Pods{Config: c, written: map[types.UID]fencing.Uptime{}}
}

// checkPodsEvery is how often the running pods are compared with the rule: voters come and go,
// and so do the nodes that could have a pod's volumes.
const checkPodsEvery = 15 * time.Second

// Run keeps running pods fenced as the rule wants it, until ctx ends.
func (f *Pods) Run(ctx context.Context) error {
	if f.LeaseTime == 0 {
		<-ctx.Done()
		return nil
	}
	tick := time.NewTicker(checkPodsEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		if f.Kit.ReplicaVerified == nil || f.Kit.ReplicaVerified() {
			f.tellEnded(ctx)
		}
		if err := f.checkPods(ctx); err != nil && ctx.Err() == nil {
			f.Log.DebugContext(ctx, "cannot fence all pods that need it", "err", err)
		}
	}
}

// tellEnded records an event about pods that the watchdog had to end.
func (f *Pods) tellEnded(ctx context.Context) {
	r, err := guard.AskWatchdog(ctx, f.StateDir, guard.WatchdogRequest{})
	if err != nil || r.Ended == nil || r.Ended.Term == f.told {
		return
	}
	f.told = r.Ended.Term
	node := &corev1.ObjectReference{Kind: "Node", APIVersion: "v1", Name: string(f.Kit.Peer), UID: types.UID(f.Kit.Peer)}
	f.Kit.Recorder.Eventf(node, nil, corev1.EventTypeWarning, "PodsEnded", "Fencing",
		"At %s this machine had been out of contact with the cluster for %v, and killed the pods that must not run twice: %s",
		r.Ended.At.Format(time.TimeOnly), f.LeaseTime, strings.Join(r.Ended.Pods, ", "))
}

func (f *Pods) checkPods(ctx context.Context) error {
	all, err := component.ListPodsOnNode(f.Kit.Informers.Core().V1().Pods().Informer(), string(f.Kit.Peer))
	if err != nil {
		return err
	}
	f.forgetPods(all)
	var report guard.WatchdogReport
	asked := false
	var errs []error
	for _, p := range all {
		if p.Status.StartTime == nil || p.DeletionTimestamp != nil || p.Status.Phase != corev1.PodRunning {
			continue
		}
		fate, err := f.decideFate(p)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		recorded := rule.OnRecord(p)
		if fate == rule.Evict && recorded == rule.Evict {
			continue
		}
		if !asked { // there may be no fence: then it has no pods
			report, err = guard.AskWatchdog(ctx, f.StateDir, guard.WatchdogRequest{})
			if err != nil && !errors.Is(err, guard.ErrNotRunning) {
				return err
			}
			asked = true
		}
		if _, fenced := report.Pods[string(p.UID)]; fenced != (fate == rule.Stop) || recorded != fate {
			errs = append(errs, f.setFate(ctx, p, fate))
		}
	}
	return errors.Join(errs...)
}

// forgetPods drops what is known of pods that are gone.
func (f *Pods) forgetPods(all []*corev1.Pod) {
	live := map[types.UID]bool{}
	for _, p := range all {
		live[p.UID] = true
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.written, func(uid types.UID, _ fencing.Uptime) bool { return !live[uid] })
}

// AllowStart returns when a container of the pod may start. It fails if no peer allows it
// now, or if the pod was deleted.
func (f *Pods) AllowStart(ctx context.Context, pod *corev1.Pod) error {
	if f.LeaseTime == 0 {
		return nil
	}
	fate, err := f.decideFate(pod)
	if err != nil {
		return err
	}
	return f.setFate(ctx, pod, fate)
}

func (f *Pods) decideFate(pod *corev1.Pod) (rule.Fate, error) {
	facts := rule.Facts{Voters: f.CountVoters(), Unattached: map[string]bool{}}
	core := f.Kit.Informers.Core().V1()
	for _, name := range attachment.ClaimNames(pod) {
		claim, err := core.PersistentVolumeClaims().Lister().PersistentVolumeClaims(pod.Namespace).Get(name)
		if err != nil {
			return "", fmt.Errorf("read claim of pod: %w", err)
		}
		v, err := core.PersistentVolumes().Lister().Get(claim.Spec.VolumeName)
		if err != nil {
			return "", fmt.Errorf("read volume of pod: %w", err)
		}
		facts.Volumes = append(facts.Volumes, v)
		if csi := v.Spec.CSI; csi != nil { // a driver without an object attaches
			d, err := f.Kit.Informers.Storage().V1().CSIDrivers().Lister().Get(csi.Driver)
			facts.Unattached[csi.Driver] = err == nil && d.Spec.AttachRequired != nil && !*d.Spec.AttachRequired
		}
	}
	nodes, err := core.Nodes().Lister().List(labels.Everything())
	if err != nil {
		return "", fmt.Errorf("list nodes: %w", err)
	}
	for _, n := range nodes {
		if n.Name != string(f.Kit.Peer) {
			facts.Others = append(facts.Others, n)
		}
	}
	return rule.Decide(pod, facts), nil
}

// setFate has the pod fenced or not, and its status say so.
func (f *Pods) setFate(ctx context.Context, pod *corev1.Pod, fate rule.Fate) error {
	if fate == rule.Stop {
		return f.armPod(ctx, pod)
	}
	if fate == rule.Evict && !hasFate(pod) {
		return nil // no controller goes by it
	}
	if !hasFate(pod) || rule.OnRecord(pod) != rule.Run {
		if err := f.writeFate(ctx, pod, corev1.ConditionFalse, "RunsOn", "it keeps running if its machine is lost, and is not replaced"); err != nil {
			return err
		}
	}
	_, err := guard.AskWatchdog(ctx, f.StateDir, guard.WatchdogRequest{UID: string(pod.UID)})
	if errors.Is(err, guard.ErrNotRunning) {
		return nil
	}
	return err
}

func hasFate(pod *corev1.Pod) bool {
	for i := range pod.Status.Conditions {
		if pod.Status.Conditions[i].Type == rule.Condition {
			return true
		}
	}
	return false
}

// armPod returns when the pod is fenced under a lease that began before its status was
// written last. The write does two things: a pod that was replaced while this machine was
// lost is not found; and a controller that is about to replace it finds it changed.
func (f *Pods) armPod(ctx context.Context, pod *corev1.Pod) error {
	for {
		term, err := f.askForLease(ctx, pod)
		if err != nil {
			return err
		}
		f.mu.Lock()
		done := f.written[pod.UID] == term
		f.mu.Unlock()
		if done {
			return nil
		}
		if err := f.writeFate(ctx, pod, corev1.ConditionTrue, "EndsWhenLost", fmt.Sprintf(
			"it is killed within %v of its machine's last contact with the cluster, and then restarts elsewhere (since %v of uptime)", f.LeaseTime, time.Duration(term),
		)); err != nil {
			return err
		}
		f.mu.Lock()
		f.written[pod.UID] = term
		f.mu.Unlock()
	}
}

// askForLease has the watchdog take the pod in, and returns the term of its lease.
func (f *Pods) askForLease(ctx context.Context, pod *corev1.Pod) (fencing.Uptime, error) {
	wish := guard.WatchdogRequest{UID: string(pod.UID), Allow: &guard.FencedPod{
		Name: pod.Namespace + "/" + pod.Name, Cgroup: spec.CgroupParent(f.CgroupRoot, pod),
	}}
	r, err := guard.AskWatchdog(ctx, f.StateDir, wish)
	for end := time.Now().Add(2 * time.Second); errors.Is(err, guard.ErrNotRunning) && time.Now().Before(end); {
		if _, err := guard.Ask(ctx, f.StateDir, guard.StartWatchdog); err != nil {
			return 0, err
		}
		select {
		case <-ctx.Done():
			return 0, ctx.Err()
		case <-time.After(20 * time.Millisecond):
		}
		r, err = guard.AskWatchdog(ctx, f.StateDir, wish)
	}
	if err == nil && r.Term == 0 {
		err = guard.ErrNoLease // it ran out just now
	}
	return r.Term, err
}

func (f *Pods) writeFate(ctx context.Context, pod *corev1.Pod, status corev1.ConditionStatus, reason, message string) error {
	c := corev1.PodCondition{Type: rule.Condition, Status: status, Reason: reason, Message: message, LastTransitionTime: metav1.Now(), ObservedGeneration: pod.Generation}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"uid": pod.UID}, "status": map[string]any{"conditions": []corev1.PodCondition{c}}})
	if err != nil {
		return fmt.Errorf("encode condition of pod: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, renewWithin)
	defer cancel()
	_, err = f.Kit.Client.CoreV1().Pods(pod.Namespace).Patch(ctx, pod.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "status")
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) {
		return fmt.Errorf("pod %s/%s was deleted, or replaced: %w", pod.Namespace, pod.Name, err)
	}
	if err != nil {
		return fmt.Errorf("write the fencing condition of pod %s/%s: %w", pod.Namespace, pod.Name, err)
	}
	return nil
}
