package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"

	"skein.dev/skein/api/attachment"
	"skein.dev/skein/api/component"
	"skein.dev/skein/api/fencing"
	"skein.dev/skein/api/fencing/rule"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/guard"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/kubelet/spec"
	"skein.dev/skein/link"
)

// podFencing has this machine's pods fenced that must not run twice: the guard's watchdog kills
// them when no peer renews its lease. A pod is fenced before its status says so, and the status no
// longer says so before the watchdog lets go of it: what a controller replaces, the watchdog kills.
type podFencing struct {
	node        string
	leaseTime   time.Duration // 0: no pod is fenced
	stateDir    string
	cgroupRoot  string
	countVoters func() int
	kit         component.Kit
	informers   informers.SharedInformerFactory
	log         *slog.Logger
	told        fencing.Uptime // the term of which it was told last that its pods were ended

	mu sync.Mutex // guards the field below
	// written has the term of the lease under which a pod's status was written last.
	written map[types.UID]fencing.Uptime
}

// makePodFencing makes the watchdog's client; kit's may write the status of this node's pods.
func (n *node) makePodFencing(kit component.Kit) *podFencing {
	if n.countVoters != nil { // all that are read must be asked for before they start
		n.informers.Core().V1().PersistentVolumeClaims().Informer()
		n.informers.Core().V1().PersistentVolumes().Informer()
		n.informers.Storage().V1().CSIDrivers().Informer()
	}
	f := &podFencing{
		node: string(n.record.Name), leaseTime: n.FencingTime, stateDir: n.StateDir, cgroupRoot: n.CgroupParent,
		countVoters: n.countVoters, kit: kit, informers: n.informers,
		log: n.log.With("component", "fencing"), written: map[types.UID]fencing.Uptime{},
	}
	if n.countVoters == nil || !n.hasWatchdog() {
		f.leaseTime = 0 // nobody would end them
	}
	return f
}

// checkPodsEvery is how often the running pods are compared with the rule: voters come and go,
// and so do the nodes that could have a pod's volumes.
const checkPodsEvery = 15 * time.Second

// Run keeps running pods fenced as the rule wants it, until ctx ends.
func (f *podFencing) Run(ctx context.Context) error {
	if f.leaseTime == 0 {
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
		if f.kit.ReplicaVerified == nil || f.kit.ReplicaVerified() {
			f.tellEnded(ctx)
		}
		if err := f.checkPods(ctx); err != nil && ctx.Err() == nil {
			f.log.DebugContext(ctx, "pods are not all fenced as they should be", "err", err)
		}
	}
}

// tellEnded records an event about pods that the watchdog had to end.
func (f *podFencing) tellEnded(ctx context.Context) {
	r, err := guard.AskWatchdog(ctx, f.stateDir, guard.WatchdogRequest{})
	if err != nil || r.Ended == nil || r.Ended.Term == f.told {
		return
	}
	f.told = r.Ended.Term
	node := &corev1.ObjectReference{Kind: "Node", APIVersion: "v1", Name: f.node, UID: types.UID(f.node)}
	f.kit.Recorder.Eventf(node, nil, corev1.EventTypeWarning, "PodsEnded", "Fencing",
		"At %s this machine had no contact to the mesh for %v, and ended what must not run twice: %s",
		r.Ended.At.Format(time.TimeOnly), f.leaseTime, strings.Join(r.Ended.Pods, ", "))
}

func (f *podFencing) checkPods(ctx context.Context) error {
	all, err := component.ListPodsOnNode(f.informers.Core().V1().Pods().Informer(), f.node)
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
			report, err = guard.AskWatchdog(ctx, f.stateDir, guard.WatchdogRequest{})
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
func (f *podFencing) forgetPods(all []*corev1.Pod) {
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
func (f *podFencing) AllowStart(ctx context.Context, pod *corev1.Pod) error {
	if f.leaseTime == 0 {
		return nil
	}
	fate, err := f.decideFate(pod)
	if err != nil {
		return err
	}
	return f.setFate(ctx, pod, fate)
}

func (f *podFencing) decideFate(pod *corev1.Pod) (rule.Fate, error) {
	facts := rule.Facts{Voters: f.countVoters(), Unattached: map[string]bool{}}
	core := f.informers.Core().V1()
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
			d, err := f.informers.Storage().V1().CSIDrivers().Lister().Get(csi.Driver)
			facts.Unattached[csi.Driver] = err == nil && d.Spec.AttachRequired != nil && !*d.Spec.AttachRequired
		}
	}
	nodes, err := core.Nodes().Lister().List(labels.Everything())
	if err != nil {
		return "", fmt.Errorf("list nodes: %w", err)
	}
	for _, n := range nodes {
		if n.Name != f.node {
			facts.Others = append(facts.Others, n)
		}
	}
	return rule.Decide(pod, facts), nil
}

// setFate has the pod fenced or not, and its status say so.
func (f *podFencing) setFate(ctx context.Context, pod *corev1.Pod, fate rule.Fate) error {
	if fate == rule.Stop {
		return f.armPod(ctx, pod)
	}
	if fate == rule.Evict && !hasFate(pod) {
		return nil // no controller goes by it
	}
	if !hasFate(pod) || rule.OnRecord(pod) != rule.Run {
		if err := f.writeFate(ctx, pod, corev1.ConditionFalse, "RunsOn", "it runs on when its machine is lost, and nothing replaces it"); err != nil {
			return err
		}
	}
	_, err := guard.AskWatchdog(ctx, f.stateDir, guard.WatchdogRequest{UID: string(pod.UID)})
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
func (f *podFencing) armPod(ctx context.Context, pod *corev1.Pod) error {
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
			"it ends within %v of its machine's last contact with the mesh, and runs elsewhere then (since %v of uptime)", f.leaseTime, time.Duration(term),
		)); err != nil {
			return err
		}
		f.mu.Lock()
		f.written[pod.UID] = term
		f.mu.Unlock()
	}
}

// askForLease has the watchdog take the pod in, and returns the term of its lease.
func (f *podFencing) askForLease(ctx context.Context, pod *corev1.Pod) (fencing.Uptime, error) {
	wish := guard.WatchdogRequest{UID: string(pod.UID), Allow: &guard.FencedPod{
		Name: pod.Namespace + "/" + pod.Name, Cgroup: spec.CgroupParent(f.cgroupRoot, pod),
	}}
	r, err := guard.AskWatchdog(ctx, f.stateDir, wish)
	for end := time.Now().Add(2 * time.Second); errors.Is(err, guard.ErrNotRunning) && time.Now().Before(end); {
		if _, err := guard.Ask(ctx, f.stateDir, guard.StartWatchdog); err != nil {
			return 0, err
		}
		select {
		case <-ctx.Done():
			return 0, ctx.Err()
		case <-time.After(20 * time.Millisecond):
		}
		r, err = guard.AskWatchdog(ctx, f.stateDir, wish)
	}
	if err == nil && r.Term == 0 {
		err = guard.ErrNoLease // it ran out just now
	}
	return r.Term, err
}

func (f *podFencing) writeFate(ctx context.Context, pod *corev1.Pod, status corev1.ConditionStatus, reason, message string) error {
	c := corev1.PodCondition{Type: rule.Condition, Status: status, Reason: reason, Message: message, LastTransitionTime: metav1.Now(), ObservedGeneration: pod.Generation}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"uid": pod.UID}, "status": map[string]any{"conditions": []corev1.PodCondition{c}}})
	if err != nil {
		return fmt.Errorf("encode condition of pod: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, renewWithin)
	defer cancel()
	_, err = f.kit.Client.CoreV1().Pods(pod.Namespace).Patch(ctx, pod.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "status")
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) {
		return fmt.Errorf("pod %s/%s was deleted, or replaced: %w", pod.Namespace, pod.Name, err)
	}
	if err != nil {
		return fmt.Errorf("write what becomes of pod %s/%s when its machine is lost: %w", pod.Namespace, pod.Name, err)
	}
	return nil
}

// saveLeasePeers tells the watchdog which peers can renew its lease.
func (p *peer) saveLeasePeers(all []*v1alpha1.Peer) error {
	if p.fencing == nil {
		return nil
	}
	out := guard.LeasePeers{
		LeaseTime: p.fencing.leaseTime, Self: p.record.ServerID,
		Mesh: link.Mesh{Cluster: p.keyring.Load().Cluster.ID, Incarnation: p.keyring.Load().Cluster.Incarnation},
	}
	for _, one := range all {
		if one.Spec.Class == v1alpha1.Worker {
			continue
		}
		to := guard.LeasePeer{ServerID: member.ServerID(one.Spec.ServerID), Address: hostPort(*one), Fingerprint: one.Spec.Fingerprint}
		if one.Name == string(p.record.Name) {
			out.Peers = append([]guard.LeasePeer{to}, out.Peers...)
		} else {
			out.Peers = append(out.Peers, to)
		}
	}
	if err := out.Save(p.StateDir); err != nil {
		return fmt.Errorf("write the watchdog's peers: %w", err)
	}
	return nil
}

// hasWatchdog reports whether a guard started this daemon that has a watchdog: older ones do not.
func (c Config) hasWatchdog() bool {
	g, err := guard.Load(filepath.Join(c.StateDir, datadir.GuardFile))
	return err == nil && g.Watchdog != nil
}
