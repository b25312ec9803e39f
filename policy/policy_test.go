package policy_test

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/tools/events"

	"skein.dev/skein/api/component"
	"skein.dev/skein/network/filter"
	"skein.dev/skein/policy"
)

// kernel keeps what it is told.
type kernel struct {
	mu     sync.Mutex // guards the fields below
	rules  filter.Ruleset
	writes int
	fail   error
	lost   func()
}

func (k *kernel) Apply(_ context.Context, r filter.Ruleset) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.writes++
	if k.fail == nil {
		k.rules = r
	}
	return k.fail
}

func (k *kernel) Forget()                     {}
func (k *kernel) Clean(context.Context) error { return nil }

func (k *kernel) Watch(ctx context.Context, lost func()) error {
	k.mu.Lock()
	k.lost = lost
	k.mu.Unlock()
	<-ctx.Done()
	return nil
}

func (k *kernel) failWith(err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.fail = err
}

func (k *kernel) countWrites() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.writes
}

func (k *kernel) isolated() (out []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for a := range k.rules.Pods {
		out = append(out, a.String())
	}
	slices.Sort(out)
	return out
}

type machine struct {
	*policy.Enforcer
	kernel   *kernel
	client   *fake.Clientset
	verified atomic.Bool
	events   *events.FakeRecorder
	failing  atomic.Bool // as it has reported
}

// startMachine runs an Enforcer in a bubble until the test ends.
func startMachine(t *testing.T, objects ...runtime.Object) *machine {
	t.Helper()
	m := &machine{kernel: &kernel{}, client: fake.NewClientset(objects...), events: events.NewFakeRecorder(8)}
	m.verified.Store(true)
	factory := informers.NewSharedInformerFactory(m.client, 0)
	var err error
	m.Enforcer, err = policy.New(policy.Config{
		Kit: component.Kit{Peer: "n1", Informers: factory, Recorder: m.events, ReplicaVerified: m.verified.Load}, Kernel: m.kernel,
		Report: func(err error) { m.failing.Store(err != nil) },
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- m.Run(ctx) }()
	factory.Start(ctx.Done())
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("run: %v", err)
		}
		factory.Shutdown()
	})
	time.Sleep(time.Second) // the informers' first look takes a moment
	return m
}

// newPod returns a pod of node n1; without an address the API does not know it yet.
func newPod(name, ip string) *corev1.Pod {
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, UID: "1"}, Spec: corev1.PodSpec{NodeName: "n1"}}
	if ip != "" {
		p.Status.PodIPs = []corev1.PodIP{{IP: ip}}
	}
	return p
}

func newPolicy() *networkingv1.NetworkPolicy {
	return &networkingv1.NetworkPolicy{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "none"},
		Spec:       networkingv1.NetworkPolicySpec{PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress}},
	}
}

func TestAPodWaitsForItsRulesBeforeItRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startMachine(t, newPolicy(), newPod("db", ""))
		if got := m.kernel.isolated(); got != nil {
			t.Fatalf("before the pod has an address %v are isolated", got)
		}
		if err := m.Isolate(t.Context(), newPod("db", "10.0.0.7")); err != nil {
			t.Fatal(err)
		}
		if got := m.kernel.isolated(); !slices.Equal(got, []string{"10.0.0.7"}) {
			t.Errorf("isolated are %v", got)
		}
		m.kernel.failWith(errors.New("no memory"))
		if err := m.Isolate(t.Context(), newPod("db", "10.0.0.8")); err == nil {
			t.Error("a pod starts without its rules")
		}
		if !m.failing.Load() {
			t.Error("a write that fails is not reported")
		}
		m.kernel.failWith(nil)
		time.Sleep(time.Minute)
		if m.failing.Load() {
			t.Error("the failure stays after a write has succeeded")
		}
		if got := m.kernel.isolated(); !slices.Equal(got, []string{"10.0.0.8"}) {
			t.Errorf("once the kernel takes rules again, isolated are %v", got)
		}
	})
}

// The containers of a pod that is deleted by force run on for some seconds.
func TestTheAddressOfADeletedPodStaysClosedForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startMachine(t, newPolicy(), newPod("db", "10.0.0.7"), newPod("web", "10.0.0.8"))
		expect := func(when string, want ...string) {
			t.Helper()
			if got := m.kernel.isolated(); !slices.Equal(got, want) {
				t.Errorf("%s isolated are %v, want %v", when, got, want)
			}
		}
		for _, name := range []string{"db", "web"} {
			if err := m.client.CoreV1().Pods("ns").Delete(t.Context(), name, metav1.DeleteOptions{}); err != nil {
				t.Fatal(err)
			}
		}
		free := newPod("free", "")
		free.Namespace = "open"
		if _, err := m.client.CoreV1().Pods("open").Create(t.Context(), free, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		expect("after the deletion", "10.0.0.7", "10.0.0.8")
		free.Status.PodIPs = []corev1.PodIP{{IP: "10.0.0.8"}}
		if err := m.Isolate(t.Context(), free); err != nil {
			t.Fatal(err)
		}
		expect("when another pod has one of the addresses", "10.0.0.7")
		time.Sleep(time.Minute)
		expect("in the end")
	})
}

func TestNothingIsWrittenWhileThereAreNoPolicies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startMachine(t, newPod("db", "10.0.0.7"))
		before := m.kernel.countWrites()
		if err := m.Isolate(t.Context(), newPod("web", "10.0.0.8")); err != nil {
			t.Fatal(err)
		}
		if _, err := m.client.CoreV1().Pods("ns").Create(t.Context(), newPod("web", "10.0.0.8"), metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour)
		if now := m.kernel.countWrites(); now != before {
			t.Errorf("%d writes", now-before)
		}
		if _, err := m.client.NetworkingV1().NetworkPolicies("ns").Create(t.Context(), newPolicy(), metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if got := m.kernel.isolated(); !slices.Equal(got, []string{"10.0.0.7", "10.0.0.8"}) {
			t.Errorf("with a policy isolated are %v", got)
		}
		if err := m.client.NetworkingV1().NetworkPolicies("ns").Delete(t.Context(), "none", metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if got := m.kernel.isolated(); got != nil {
			t.Errorf("without it isolated are %v", got)
		}
	})
}

func TestRulesOfAnEarlierRunStayUntilTheReplicaIsVerified(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &machine{kernel: &kernel{rules: filter.Ruleset{Pods: map[netip.Addr]filter.Isolation{netip.MustParseAddr("10.0.0.7"): {}}}}, client: fake.NewClientset()}
		factory := informers.NewSharedInformerFactory(m.client, 0)
		e, err := policy.New(policy.Config{Kit: component.Kit{Peer: "n1", Informers: factory, ReplicaVerified: m.verified.Load}, Kernel: m.kernel})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- e.Run(ctx) }()
		factory.Start(ctx.Done())
		time.Sleep(time.Minute)
		if m.kernel.countWrites() != 0 {
			t.Error("an unverified replica opened what was closed")
		}
		m.verified.Store(true)
		time.Sleep(time.Minute)
		if got := m.kernel.isolated(); got != nil {
			t.Errorf("verified, isolated are %v", got)
		}
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		factory.Shutdown()
	})
}
