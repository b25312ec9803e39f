package controllers_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"

	"skein.dev/skein/api/member"
)

func (c *cluster) node(name string) *corev1.Node {
	c.Helper()
	n, err := c.client.CoreV1().Nodes().Get(c.Context(), name, metav1.GetOptions{})
	if err != nil {
		c.Fatal(err)
	}
	return n
}

func hasTaint(n *corev1.Node, key string, effect corev1.TaintEffect) bool {
	return slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.Key == key && t.Effect == effect })
}

// tenNodes starts a cluster of ten ready nodes, all of them peers.
func tenNodes(t *testing.T, more ...runtime.Object) *cluster {
	t.Helper()
	var peers []member.Peer
	for i := range 10 {
		name := fmt.Sprintf("n%d", i)
		more, peers = append(more, readyNode(name)), append(peers, member.Peer{Name: member.Name(name), State: member.Alive})
	}
	c := start(t, more...)
	c.members.Set(peers...)
	return c
}

// setFirst gives the first n peers a state, all in one change.
func (c *cluster) setFirst(n int, s member.State) {
	peers := c.members.Peers()
	for i := range peers[:n] {
		peers[i].State, peers[i].Since, peers[i].Seen = s, time.Now(), time.Now()
	}
	c.members.Set(peers...)
}

// setReady writes a node's condition as its kubelet does.
func (c *cluster) setReady(name string, status corev1.ConditionStatus) {
	c.Helper()
	c.wait("the status of "+name, func() bool {
		n := c.node(name)
		n.Status = readyNode(name).Status
		n.Status.Conditions[0].Status = status
		_, err := c.client.CoreV1().Nodes().UpdateStatus(c.Context(), n, metav1.UpdateOptions{})
		return err == nil
	})
}

func TestAPeerWhoseDaemonStaysAwayGetsNoPods(t *testing.T) {
	c := start(t, readyNode("n1"), readyNode("n2"), readyNode("n3"))
	c.members.Set(
		member.Peer{Name: "n1", State: member.Restarting, Since: time.Now().Add(-time.Minute)},
		member.Peer{Name: "n2", State: member.Restarting, Since: time.Now()}, member.Peer{Name: "n3", State: member.Alive})
	c.wait("the node is not ready and tainted", func() bool {
		n := c.node("n1")
		return n.Status.Conditions[0].Status == corev1.ConditionFalse && hasTaint(n, corev1.TaintNodeNotReady, corev1.TaintEffectNoSchedule)
	})
	if n := c.node("n1"); hasTaint(n, corev1.TaintNodeUnreachable, corev1.TaintEffectNoExecute) {
		t.Errorf("its pods are taken for lost, though they run: %v", n.Spec.Taints)
	}
	if n := c.node("n2"); n.Status.Conditions[0].Status != corev1.ConditionTrue || len(n.Spec.Taints) > 0 {
		t.Errorf("a short restart is told: %v %v", n.Status.Conditions, n.Spec.Taints)
	}
}

func TestANodeThatIsAPeerHasItsRole(t *testing.T) {
	c := start(t, readyNode("n1"), readyNode("foreign"))
	c.members.Set(member.Peer{Name: "n1", State: member.Alive})
	c.wait("the peer's node is labelled", func() bool {
		_, ok := c.node("n1").Labels["node-role.kubernetes.io/control-plane"]
		return ok
	})
	if _, ok := c.node("foreign").Labels["node-role.kubernetes.io/control-plane"]; ok {
		t.Error("a node that is no peer has the role")
	}
	c.members.Set(member.Peer{Name: "n1", State: member.Alive, Worker: true})
	c.wait("it is a worker now, and nothing else", func() bool {
		_, worker := c.node("n1").Labels["node-role.kubernetes.io/worker"]
		_, full := c.node("n1").Labels["node-role.kubernetes.io/control-plane"]
		return worker && !full
	})
}

func TestAKubeletThatContradictsIsBelieved(t *testing.T) {
	c := start(t, readyNode("n1"), readyNode("n2"), readyNode("n3"))
	c.members.SetState("n1", member.Dead)
	c.wait("the node is unknown", func() bool { return c.node("n1").Status.Conditions[0].Status == corev1.ConditionUnknown })
	c.setReady("n1", corev1.ConditionTrue)
	c.wait("its taints are gone", func() bool { return len(c.node("n1").Spec.Taints) == 0 })
	if s := c.node("n1").Status.Conditions[0].Status; s != corev1.ConditionTrue {
		t.Errorf("ready is %s: a quarrel between controller and kubelet", s)
	}
}

func TestNothingIsEvictedWhileMostNodesAreLostAndGoesOnAfterwards(t *testing.T) {
	seconds := int64(0)
	c := tenNodes(t, &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "p", Namespace: "default"},
		Spec: corev1.PodSpec{NodeName: "n0", Tolerations: []corev1.Toleration{{
			Key: corev1.TaintNodeUnreachable, Operator: corev1.TolerationOpExists, TolerationSeconds: &seconds,
		}}},
	})
	lost := func(n int) func() bool {
		return func() bool {
			for i := range n {
				if !hasTaint(c.node(fmt.Sprintf("n%d", i)), corev1.TaintNodeUnreachable, corev1.TaintEffectNoSchedule) {
					return false
				}
			}
			return true
		}
	}
	c.setFirst(6, member.Dead)
	c.wait("six are tainted", lost(6))
	for i := range 6 {
		if n := c.node(fmt.Sprintf("n%d", i)); hasTaint(n, corev1.TaintNodeUnreachable, corev1.TaintEffectNoExecute) {
			t.Errorf("%s evicts, though most are lost", n.Name)
		}
	}
	if len(c.pods()) != 1 {
		t.Error("a pod was evicted")
	}
	// The membership tells of the return before the kubelet does, and nothing
	// changes there afterwards.
	peers := c.members.Peers()
	peers[5].State = member.Alive
	c.members.Set(peers...)
	c.setReady("n5", corev1.ConditionTrue)
	c.wait("the pod of a node that stays lost is gone", func() bool { return len(c.pods()) == 0 })
}

func TestNothingIsEvictedWhileNoNodeIsReady(t *testing.T) {
	c := tenNodes(t)
	for i := range 10 {
		c.setReady(fmt.Sprintf("n%d", i), corev1.ConditionFalse)
	}
	c.wait("no node takes or loses pods", func() bool {
		for i := range 10 {
			n := c.node(fmt.Sprintf("n%d", i))
			if !hasTaint(n, corev1.TaintNodeNotReady, corev1.TaintEffectNoSchedule) || hasTaint(n, corev1.TaintNodeNotReady, corev1.TaintEffectNoExecute) {
				return false
			}
		}
		return true
	})
}

func TestATaintWithoutATimeEvictsAfterThePatience(t *testing.T) {
	seconds := int64(1)
	drained := readyNode("n1")
	drained.Spec.Taints = []corev1.Taint{{Key: "drain", Effect: corev1.TaintEffectNoExecute}}
	c := start(t, drained, readyNode("n2"), &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "p", Namespace: "default"},
		Spec: corev1.PodSpec{NodeName: "n1", Tolerations: []corev1.Toleration{{
			Key: "drain", Operator: corev1.TolerationOpExists, TolerationSeconds: &seconds,
		}}},
	})
	c.client.Lock() // the informers read the chain already
	c.client.PrependReactor("delete", "pods", func(clienttesting.Action) (bool, runtime.Object, error) { return true, nil, nil })
	c.client.Unlock()
	c.wait("the pod is told why it goes", func() bool {
		for _, p := range c.pods() {
			for _, x := range p.Status.Conditions {
				if x.Type == corev1.DisruptionTarget && x.Status == corev1.ConditionTrue && x.Reason == "DeletionByTaintManager" {
					return true
				}
			}
		}
		return false
	})
}

func TestRealAPIANodeOutOfServiceGivesUpItsStatefulPods(t *testing.T) {
	m := serve(t)
	m.namespace("app")
	m.stateful("db")
	before := m.podsOf("app", "db")[0]
	m.members.SetState(member.Name(before.Spec.NodeName), member.Dead)
	var n *corev1.Node
	m.wait("the node is lost", func() bool {
		var err error
		n, err = m.admin.CoreV1().Nodes().Get(t.Context(), before.Spec.NodeName, metav1.GetOptions{})
		return err == nil && hasTaint(n, corev1.TaintNodeUnreachable, corev1.TaintEffectNoExecute)
	})
	m.wait("the user's taint", func() bool {
		n, err := m.admin.CoreV1().Nodes().Get(t.Context(), before.Spec.NodeName, metav1.GetOptions{})
		if err != nil {
			return false
		}
		n.Spec.Taints = append(n.Spec.Taints, corev1.Taint{Key: corev1.TaintNodeOutOfService, Value: "nodeshutdown", Effect: corev1.TaintEffectNoExecute})
		_, err = m.admin.CoreV1().Nodes().Update(t.Context(), n, metav1.UpdateOptions{})
		return err == nil
	})
	m.wait("the pod runs elsewhere", func() bool {
		p, err := m.admin.CoreV1().Pods("app").Get(t.Context(), before.Name, metav1.GetOptions{})
		return err == nil && p.UID != before.UID && p.Spec.NodeName != before.Spec.NodeName && p.Status.Phase == corev1.PodRunning
	})
}

func TestRealAPIANamespaceGoesWithAJobThatWaitsForItsPods(t *testing.T) {
	m := serve(t)
	m.namespace("app")
	policy := batchv1.Failed
	tpl := template("job", nil)
	tpl.Spec.RestartPolicy = corev1.RestartPolicyNever
	tpl.Spec.NodeSelector = map[string]string{"no": "such"}
	m.job(batchv1.JobSpec{PodReplacementPolicy: &policy, Template: tpl})
	m.wait("the pod waits", func() bool { return len(m.podsOf("app", "job")) == 1 })
	if err := m.admin.CoreV1().Namespaces().Delete(t.Context(), "app", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	m.wait("the namespace is gone", func() bool {
		_, err := m.admin.CoreV1().Namespaces().Get(t.Context(), "app", metav1.GetOptions{})
		return apierrors.IsNotFound(err)
	})
}
