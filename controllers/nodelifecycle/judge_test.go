package nodelifecycle_test

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/member"
	"skein.dev/skein/controllers/nodelifecycle"
)

func TestPodsLeaveTheirNodeWhenTheyNoLongerTolerateIt(t *testing.T) {
	now := time.Unix(10000, 0)
	since := &metav1.Time{Time: now.Add(-10 * time.Second)}
	unreachable := []corev1.Taint{{Key: corev1.TaintNodeUnreachable, Effect: corev1.TaintEffectNoExecute, TimeAdded: since}}
	patience := func(key string, seconds *int64) func(*corev1.Pod) {
		return func(p *corev1.Pod) {
			p.Spec.Tolerations = append(p.Spec.Tolerations, corev1.Toleration{Key: key, Operator: corev1.TolerationOpExists, Effect: corev1.TaintEffectNoExecute, TolerationSeconds: seconds})
		}
	}
	stateful := func(p *corev1.Pod) {
		p.OwnerReferences = []metav1.OwnerReference{{Kind: "StatefulSet", Name: "s", Controller: new(true)}}
	}
	deleted := func(ago time.Duration) func(*corev1.Pod) {
		return func(p *corev1.Pod) { p.DeletionTimestamp = &metav1.Time{Time: now.Add(-ago)} }
	}
	bound := func(ago time.Duration) func(*corev1.Pod) {
		return func(p *corev1.Pod) {
			p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodScheduled, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Time{Time: now.Add(-ago)}}}
		}
	}
	outOfService := []corev1.Taint{{Key: corev1.TaintNodeOutOfService, Effect: corev1.TaintEffectNoExecute, TimeAdded: since}}
	for _, row := range []struct {
		name   string
		taints []corev1.Taint
		health nodelifecycle.Health
		pod    []func(*corev1.Pod)
		want   nodelifecycle.Verdict
		after  time.Duration
	}{
		{name: "no taint, nothing to do", health: nodelifecycle.Reachable, want: nodelifecycle.Keep},
		{name: "patience is not over", taints: unreachable, health: nodelifecycle.Lost, pod: []func(*corev1.Pod){patience(corev1.TaintNodeUnreachable, new(int64(15)))}, want: nodelifecycle.Keep, after: 5 * time.Second},
		{name: "patience is over on a lost node: nobody is there to confirm", taints: unreachable, health: nodelifecycle.Lost, pod: []func(*corev1.Pod){patience(corev1.TaintNodeUnreachable, new(int64(5)))}, want: nodelifecycle.Remove},
		{name: "a daemon stays for ever", taints: unreachable, health: nodelifecycle.Lost, pod: []func(*corev1.Pod){patience(corev1.TaintNodeUnreachable, nil)}, want: nodelifecycle.Keep},
		{name: "a unique pod on a lost node waits for fencing", taints: unreachable, health: nodelifecycle.Lost, pod: []func(*corev1.Pod){stateful}, want: nodelifecycle.Keep},
		{name: "a user's NoExecute taint on a living node evicts with grace", taints: []corev1.Taint{{Key: "drain", Effect: corev1.TaintEffectNoExecute, TimeAdded: since}}, want: nodelifecycle.Evict},
		{name: "and so it does a unique pod", taints: []corev1.Taint{{Key: "drain", Effect: corev1.TaintEffectNoExecute, TimeAdded: since}}, pod: []func(*corev1.Pod){stateful}, want: nodelifecycle.Evict},
		{name: "the shortest of several patiences counts", taints: unreachable, health: nodelifecycle.Lost, pod: []func(*corev1.Pod){patience(corev1.TaintNodeUnreachable, new(int64(300))), patience("", new(int64(1)))}, want: nodelifecycle.Remove},
		{name: "a NoSchedule taint evicts nobody", taints: []corev1.Taint{{Key: "k", Effect: corev1.TaintEffectNoSchedule}}, want: nodelifecycle.Keep},
		{name: "a static pod is the node's own", taints: unreachable, health: nodelifecycle.Lost, pod: []func(*corev1.Pod){func(p *corev1.Pod) {
			p.Annotations = map[string]string{corev1.MirrorPodAnnotationKey: "x"}
		}}, want: nodelifecycle.Keep},
		{name: "a terminating pod on a lost node goes after its grace", taints: unreachable, health: nodelifecycle.Lost, pod: []func(*corev1.Pod){deleted(time.Second)}, want: nodelifecycle.Remove},
		{name: "and not before", taints: unreachable, health: nodelifecycle.Lost, pod: []func(*corev1.Pod){deleted(-3 * time.Second)}, want: nodelifecycle.Keep, after: 3 * time.Second},
		{name: "a terminating unique pod waits", taints: unreachable, health: nodelifecycle.Lost, pod: []func(*corev1.Pod){stateful, deleted(time.Hour)}, want: nodelifecycle.Keep},
		{name: "a terminating pod on a living node is its kubelet's", pod: []func(*corev1.Pod){deleted(time.Hour)}, want: nodelifecycle.Keep},
		{name: "a pod that came to the tainted node later has all its patience", taints: unreachable, health: nodelifecycle.Lost, pod: []func(*corev1.Pod){patience(corev1.TaintNodeUnreachable, new(int64(5))), bound(3 * time.Second)}, want: nodelifecycle.Keep, after: 2 * time.Second},
		{name: "a node out of service gives up a unique pod, too", taints: outOfService, health: nodelifecycle.OutOfService, pod: []func(*corev1.Pod){stateful}, want: nodelifecycle.Remove},
		{name: "and at once one that terminates", health: nodelifecycle.OutOfService, pod: []func(*corev1.Pod){stateful, deleted(-time.Minute)}, want: nodelifecycle.Remove},
		{name: "a hung kubelet's pods are deleted with grace: their containers run", taints: []corev1.Taint{{Key: corev1.TaintNodeNotReady, Effect: corev1.TaintEffectNoExecute, TimeAdded: since}}, health: nodelifecycle.Hung, pod: []func(*corev1.Pod){patience(corev1.TaintNodeNotReady, new(int64(9)))}, want: nodelifecycle.Evict},
	} {
		t.Run(row.name, func(t *testing.T) {
			p := &corev1.Pod{}
			for _, f := range row.pod {
				f(p)
			}
			got, after := nodelifecycle.Judge(p, row.taints, row.health, now)
			if got != row.want || after != row.after {
				t.Errorf("verdict %v after %v, want %v after %v", got, after, row.want, row.after)
			}
		})
	}
}

func node(ready corev1.ConditionStatus, taints ...corev1.Taint) *corev1.Node {
	return &corev1.Node{
		Spec:   corev1.NodeSpec{Taints: taints},
		Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}}},
	}
}

func keys(taints []corev1.Taint) map[string]bool {
	out := map[string]bool{}
	for _, t := range taints {
		out[t.Key+":"+string(t.Effect)] = true
	}
	return out
}

func TestTaintsFollowConditionsAndLeaveUsersAlone(t *testing.T) {
	now := time.Unix(10000, 0)
	mine := corev1.Taint{Key: "mine", Effect: corev1.TaintEffectNoExecute}
	lost := nodelifecycle.Taints(node(corev1.ConditionUnknown, mine), true, now)
	if got := keys(lost); len(got) != 3 || !got["mine:NoExecute"] || !got["node.kubernetes.io/unreachable:NoExecute"] || !got["node.kubernetes.io/unreachable:NoSchedule"] {
		t.Errorf("lost: %v", got)
	}
	if got := keys(nodelifecycle.Taints(node(corev1.ConditionUnknown), false, now)); len(got) != 1 || !got["node.kubernetes.io/unreachable:NoSchedule"] {
		t.Errorf("lost among many: %v", got)
	}
	later := nodelifecycle.Taints(node(corev1.ConditionUnknown, lost...), true, now.Add(time.Minute))
	for _, x := range later {
		if x.TimeAdded != nil && !x.TimeAdded.Time.Equal(now) {
			t.Errorf("%s: the clock of %v was restarted", x.Key, x.TimeAdded)
		}
	}
	if got := keys(nodelifecycle.Taints(node(corev1.ConditionUnknown, lost...), false, now)); len(got) != 2 || got["node.kubernetes.io/unreachable:NoExecute"] {
		t.Errorf("lost, and then most others: %v", got)
	}
	if got := keys(nodelifecycle.Taints(node(corev1.ConditionTrue, lost...), true, now)); len(got) != 1 || !got["mine:NoExecute"] {
		t.Errorf("back again: %v", got)
	}
	if got := keys(nodelifecycle.Taints(node(corev1.ConditionFalse, lost...), true, now)); !got["node.kubernetes.io/not-ready:NoExecute"] || got["node.kubernetes.io/unreachable:NoExecute"] {
		t.Errorf("not ready: %v", got)
	}
}

func TestMostNodesInTroubleAreAMassLoss(t *testing.T) {
	now := time.Unix(10000, 0)
	for _, row := range []struct {
		name                          string
		ready, unready, unknown, dead int
		want                          bool
	}{
		{name: "all live", ready: 3},
		{name: "one of three is lost", ready: 2, unknown: 1},
		{name: "one of two", ready: 1, unknown: 1},
		{name: "two of three, as upstream", ready: 1, unknown: 2},
		{name: "three of five", ready: 2, unknown: 3, want: true},
		{name: "five of ten", ready: 5, unknown: 5},
		{name: "all", unknown: 3, want: true},
		{name: "one kubelet of one that cannot start pods", unready: 1, want: true},
		{name: "all kubelets", unready: 10, want: true},
		{name: "the membership counts before the conditions tell", ready: 4, dead: 6, want: true},
	} {
		var nodes []*corev1.Node
		var peers []member.Peer
		add := func(n int, status corev1.ConditionStatus, state member.State) {
			for range n {
				x := node(status)
				x.Name = fmt.Sprintf("n%02d", len(nodes))
				nodes, peers = append(nodes, x), append(peers, member.Peer{Name: member.Name(x.Name), State: state})
			}
		}
		add(row.ready, corev1.ConditionTrue, member.Alive)
		add(row.unready, corev1.ConditionFalse, member.Alive)
		add(row.unknown, corev1.ConditionUnknown, member.Alive)
		add(row.dead, corev1.ConditionTrue, member.Dead)
		if got := nodelifecycle.MassLoss(nodes, peers, 0.55, now); got != row.want {
			t.Errorf("%s: %v, want %v", row.name, got, row.want)
		}
	}
}

func TestALostNodeKeepsTheTimeWhenItWasLastAlive(t *testing.T) {
	started, seen, now := time.Unix(1000, 0), time.Unix(5000, 0), time.Unix(5003, 0)
	have := []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue, LastHeartbeatTime: metav1.NewTime(started)}}
	for _, row := range []struct{ seen, want time.Time }{{seen, seen}, {time.Time{}, started}} {
		got, changed := nodelifecycle.Conditions(have, nodelifecycle.Lost, row.seen, now)
		if !changed || !got[0].LastHeartbeatTime.Time.Equal(row.want) || !got[0].LastTransitionTime.Time.Equal(now) {
			t.Errorf("seen at %v: %+v, want the heartbeat of %v", row.seen, got[0], row.want)
		}
	}
}
