package leave

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/api/status"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/mesh/roster"
)

// CanLeave returns nil if the mesh could let this peer go now, else why not.
func (s *Surroundings) CanLeave() error {
	switch {
	case s.Gone != nil:
		return datadir.ExplainGone(s.Gone, member.Name(s.Name))
	case len(s.Others) == 0:
		return hint.Add(
			fmt.Errorf("%s is the cluster's only peer: no other peer could take over", s.Name),
			"`skein stop` stops it; `skein reset --yes` removes the cluster with all its data",
		)
	case s.There == nil && s.Here != nil && !s.Here.Quorum:
		return s.Here.CheckQuorum()
	case s.There == nil:
		return hint.Add(
			fmt.Errorf("no other peer answers: %s", strings.Join(s.Others, ", ")),
			"start one of them first; `skein remove NAME` removes one that is permanently lost",
		)
	case !s.There.Quorum:
		return s.There.CheckQuorum()
	}
	return checkNoUpgrade(s.There)
}

// Leave takes a full peer out of the mesh: its pods are ended and run elsewhere, its
// vote is given up, its objects are deleted. All that goes through the other peers,
// because this one loses its voice on the way. Unless force is set a
// PodDisruptionBudget may hold it up until ctx ends. say tells each step. The peer
// still runs when Leave returns; stopping it is the caller's. Of one that did not run
// the containers must have ended before. If the process ends in the middle, the
// peer's daemon undoes what was done.
func (s *Surroundings) Leave(ctx context.Context, c datadir.Machine, force bool, say func(string)) error {
	if err := s.CanLeave(); err != nil {
		return err
	}
	l, err := newLeaving(s.helpers, s.Name, s.Here != nil)
	if err != nil {
		return err
	}
	l.ignoreBudgets, l.say, l.keep = force, say, keepIn(c.DataDir)
	release, err := waitForLeaveLock(ctx, c.StateDir)
	if err != nil {
		return err
	}
	defer release()
	before, err := readLeaveRecord(c.DataDir)
	if err != nil {
		return err
	}
	if before != nil { // it was cut off a moment ago
		l.progress = *before
	}
	if err := l.runLeave(ctx); err != nil {
		return err
	}
	if err := datadir.WriteFarewell(c.DataDir, &datadir.Farewell{Since: time.Now()}); err != nil {
		return err
	}
	return removeLeaveRecord(c.DataDir)
}

// leaving takes a peer out of the mesh:
//
//	drain the node → give up the vote → delete Node and Peer
//	   └──── failed: undo ────┘         └ from here on there is no way back
type leaving struct {
	helpers       []*rest.Config // of the other peers: each step can go through any of them
	helpersAsked  int            // how many of them were asked so far
	client        kubernetes.Interface
	peers         roster.Client
	name          string
	kubeletRuns   bool // its kubelet can end its pods in order
	ignoreBudgets bool // PodDisruptionBudgets are not asked
	say           func(string)
	progress      leaveRecord
	keep          progressKeeper
}

// newLeaving takes the named peer out through the peers that helpers speak to.
func newLeaving(helpers []*rest.Config, name string, runs bool) (*leaving, error) {
	l := &leaving{name: name, kubeletRuns: runs, say: func(string) {}}
	for _, cfg := range helpers {
		l.addHelper(cfg)
	}
	return l, l.askNext()
}

func (l *leaving) addHelper(cfg *rest.Config) {
	cfg = rest.CopyConfig(cfg)
	cfg.QPS = -1 // these are the last requests of a machine, and few
	cfg.Timeout = helpWithin
	l.helpers = append(l.helpers, cfg)
}

// askNext has the next of the helpers do what follows.
func (l *leaving) askNext() error {
	cfg := l.helpers[l.helpersAsked%len(l.helpers)]
	l.helpersAsked++
	var err error
	if l.client, err = kubernetes.NewForConfig(cfg); err != nil {
		return fmt.Errorf("create client: %w", err)
	}
	l.peers, err = roster.NewClient(cfg)
	return err
}

const (
	// helpWithin bounds one request to another peer.
	helpWithin = 10 * time.Second
	// helpTries is how often each peer is asked for a step.
	helpTries = 5
	// helpPause is between two of these requests.
	helpPause = 500 * time.Millisecond
	// undoWithin bounds the way back, and the last steps of the way out.
	undoWithin = 20 * time.Second
)

// tryHelpers does a step through one of the other peers after another: the one that helped so
// far may die, or lose its quorum. Steps can be repeated.
func (l *leaving) tryHelpers(ctx context.Context, step func(context.Context) error) error {
	for range helpTries*len(l.helpers) - 1 {
		err := step(ctx)
		if err == nil || !isHelpersFault(err) || sleep.For(ctx, helpPause) != nil {
			return err
		}
		if err := l.askNext(); err != nil {
			return err
		}
	}
	return step(ctx)
}

// retryUntilDone does a step that must be done, until it is or ctx ends.
func (l *leaving) retryUntilDone(ctx context.Context, step func(context.Context) error) error {
	for {
		err := step(ctx)
		if err == nil || sleep.For(ctx, helpPause) != nil {
			return err
		}
		if err := l.askNext(); err != nil {
			return err
		}
	}
}

// isHelpersFault reports whether another peer may be able to do what has failed with
// err: the one that was asked did not answer, or has no quorum.
func isHelpersFault(err error) bool {
	switch apierrors.ReasonForError(err) {
	case metav1.StatusReasonUnknown, metav1.StatusReasonServerTimeout, metav1.StatusReasonTimeout,
		metav1.StatusReasonServiceUnavailable, metav1.StatusReasonInternalError, metav1.StatusReasonTooManyRequests:
		return true
	default:
		return false
	}
}

// runLeave does all steps. After a failure it can be called again.
func (l *leaving) runLeave(ctx context.Context) error {
	return l.leaveOrAbandon(ctx, context.WithoutCancel(ctx))
}

// leaveOrAbandon is leave, but the undo and the last steps, which outlast ctx, end with outer.
func (l *leaving) leaveOrAbandon(ctx, outer context.Context) error {
	if err := l.drainAndResign(ctx); err != nil {
		l.say(l.name + " stays in the cluster: rolling back")
		ctx, cancel := context.WithTimeout(outer, undoWithin)
		defer cancel()
		if undo := l.undoLeave(ctx); undo != nil {
			return errors.Join(err, hint.Add(fmt.Errorf("roll back: %w", undo), "the cluster keeps trying to roll it back"))
		}
		return err
	}
	// There is no way back from here, so the time is not the caller's.
	ctx, cancel := context.WithTimeout(outer, undoWithin)
	defer cancel()
	if err := l.retryUntilDone(ctx, l.completeLeave); err != nil {
		return hint.Add(err, "run the command again: it resumes where it stopped")
	}
	return nil
}

// writeProgress writes down what is about to be changed.
func (l *leaving) writeProgress(ctx context.Context, change func(*leaveRecord)) error {
	now := l.progress
	change(&now)
	if err := l.keep(ctx, &now); err != nil {
		return err
	}
	l.progress = now
	return nil
}

// drainAndResign ends the peer's pods, if it can, and gives up its vote. What becomes of the
// pods is told before anything is changed. Last it writes down that there is no way back.
func (l *leaving) drainAndResign(ctx context.Context) error {
	if err := l.tryHelpers(ctx, l.tellFate); err != nil {
		return err
	}
	if l.kubeletRuns {
		l.say("evicting the pods of " + l.name)
		if err := l.tryHelpers(ctx, l.cordonNode); err != nil {
			return err
		}
		if err := l.tryHelpers(ctx, l.drainNode); err != nil {
			return err
		}
	}
	if err := l.tryHelpers(ctx, func(ctx context.Context) error { return waitNoUpgrade(ctx, l.client, l.say) }); err != nil {
		return err
	}
	l.say("giving up the vote of " + l.name)
	if err := l.tryHelpers(ctx, func(ctx context.Context) error {
		if err := l.writeProgress(ctx, func(r *leaveRecord) { r.Resigned = true }); err != nil {
			return err
		}
		return l.markLeaving(ctx, true)
	}); err != nil {
		return err
	}
	if err := l.tryHelpers(ctx, l.waitNoVote); err != nil {
		return err
	}
	l.say("removing the records of " + l.name)
	return l.tryHelpers(ctx, func(ctx context.Context) error {
		return l.writeProgress(ctx, func(r *leaveRecord) { r.Final = true })
	})
}

// markLeaving sets spec.leaving of the Peer, by which the store's leader removes the
// peer from raft or adds it again.
func (l *leaving) markLeaving(ctx context.Context, yes bool) error {
	patch := fmt.Appendf(nil, `{"spec":{"leaving":%t}}`, yes)
	_, err := l.peers.Patch(ctx, l.name, types.MergePatchType, patch, metav1.PatchOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("mark peer %s as leaving=%t: %w", l.name, yes, err)
	}
	return nil
}

// completeLeave does what is left once there is no way back. The API deletes the objects only of a peer
// that is marked as leaving, and another leave or removal that was undone may have taken the mark away.
func (l *leaving) completeLeave(ctx context.Context) error {
	err := l.deleteObjects(ctx)
	if !apierrors.IsForbidden(err) {
		return err
	}
	if err := l.markLeaving(ctx, true); err != nil {
		return err
	}
	if err := l.waitNoVote(ctx); err != nil {
		return err
	}
	return l.deleteObjects(ctx)
}

// deleteObjects deletes the Node and the Peer. The Peer goes after the Node, so that a
// removal that was cut off can be repeated.
func (l *leaving) deleteObjects(ctx context.Context) error {
	if err := l.deleteNode(ctx); err != nil {
		return err
	}
	if !l.kubeletRuns {
		if err := l.deletePods(ctx); err != nil {
			return err
		}
	}
	if err := l.peers.Delete(ctx, l.name, metav1.DeleteOptions{}); err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("delete peer: %w", err)
	}
	// A peer that lags, and does not know of the leave, may have let the kubelet register its Node again.
	return l.deleteNode(ctx)
}

func (l *leaving) deleteNode(ctx context.Context) error {
	if err := l.client.CoreV1().Nodes().Delete(ctx, l.name, metav1.DeleteOptions{}); err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("delete node: %w", err)
	}
	return nil
}

// deletePods deletes the pods of a machine that is off: no kubelet will report that
// they have ended, and others take their places at once. The Node has gone before, or
// a DaemonSet would make them anew.
func (l *leaving) deletePods(ctx context.Context) error {
	pods, err := roster.ListPods(ctx, l.client, l.name)
	if err != nil {
		return err
	}
	for _, pod := range pods {
		err := l.client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, metav1.DeleteOptions{
			GracePeriodSeconds: new(int64), Preconditions: metav1.NewUIDPreconditions(string(pod.UID)),
		})
		if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
			return fmt.Errorf("delete pod %s/%s: %w", pod.Namespace, pod.Name, err)
		}
	}
	return nil
}

// undoLeave reverts what drainAndResign has changed, and forgets what was written down.
func (l *leaving) undoLeave(ctx context.Context) error {
	if l.progress.Resigned {
		if err := l.retryUntilDone(ctx, func(ctx context.Context) error { return l.markLeaving(ctx, false) }); err != nil {
			return err
		}
	}
	if l.progress.Cordoned {
		if err := l.retryUntilDone(ctx, func(ctx context.Context) error { return l.setUnschedulable(ctx, false) }); err != nil {
			return err
		}
	}
	return l.retryUntilDone(ctx, func(ctx context.Context) error { return l.keep(ctx, nil) })
}

// cordonNode keeps new pods off the node. Whether it was schedulable before is noted.
func (l *leaving) cordonNode(ctx context.Context) error {
	n, err := l.client.CoreV1().Nodes().Get(ctx, l.name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read node %s: %w", l.name, err)
	}
	if n.Spec.Unschedulable {
		return nil
	}
	if err := l.writeProgress(ctx, func(r *leaveRecord) { r.Cordoned = true }); err != nil {
		return err
	}
	return l.setUnschedulable(ctx, true)
}

func (l *leaving) setUnschedulable(ctx context.Context, yes bool) error {
	patch := fmt.Appendf(nil, `{"spec":{"unschedulable":%t}}`, yes)
	_, err := l.client.CoreV1().Nodes().Patch(ctx, l.name, types.MergePatchType, patch, metav1.PatchOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("mark node %s as unschedulable=%t: %w", l.name, yes, err)
	}
	return nil
}

// waitNoVote waits until the store's leader has removed the peer from raft.
func (l *leaving) waitNoVote(ctx context.Context) error {
	for {
		kind, err := raftKind(ctx, l.client, l.name)
		if err != nil || kind == "none" {
			return err
		}
		if err := sleep.For(ctx, 100*time.Millisecond); err != nil {
			return fmt.Errorf("wait until %s has left the store (it is %s): %w", l.name, kind, err)
		}
	}
}

func raftKind(ctx context.Context, client kubernetes.Interface, name string) (string, error) {
	m, err := roster.MeshStatus(ctx, client)
	if err != nil {
		return "unknown", err
	}
	for _, p := range m.Peers {
		if p.Name == name {
			return p.Raft, nil
		}
	}
	return "none", nil
}

// checkNoUpgrade refuses to take a machine out of a mesh in which a peer restarts for an upgrade.
func checkNoUpgrade(m *status.Mesh) error {
	if m.Upgrading == "" {
		return nil
	}
	return hint.Add(fmt.Errorf("the cluster is being upgraded: %s is trying a new binary", m.Upgrading),
		"run this again when `skein upgrade` has finished; if that peer is lost, its turn expires within a few minutes")
}

// waitNoUpgrade waits until no peer restarts for an upgrade. One may have begun while pods were ended.
func waitNoUpgrade(ctx context.Context, client kubernetes.Interface, say func(string)) error {
	for first := true; ; first = false {
		m, err := roster.MeshStatus(ctx, client)
		if err != nil || m.Upgrading == "" {
			return err
		}
		if first {
			say("waiting for " + m.Upgrading + ", which is restarting for an upgrade")
		}
		if sleep.For(ctx, helpPause) != nil {
			return checkNoUpgrade(m)
		}
	}
}
