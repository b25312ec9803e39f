package kubelet

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/events"

	"skein.dev/skein/kubelet/cri"
	"skein.dev/skein/kubelet/lifecycle"
	"skein.dev/skein/network/lb"
)

// newWorkers returns workers whose goroutines do not run: tests call what these
// would.
func newWorkers(t *testing.T) (*podWorkers, *events.FakeRecorder, *lb.Feed) {
	t.Helper()
	told, ports := events.NewFakeRecorder(100), &lb.Feed{}
	k := &Kubelet{cfg: Config{NodeName: "n1", HostPorts: ports}, metrics: newKubeletMetrics()}
	k.cfg.Kit.Recorder = told
	k.workers = &podWorkers{k: k, byUID: map[types.UID]*podWorker{}, start: func(*podWorker) {}}
	return k.workers, told, ports
}

func boundPod(name string, uid types.UID, hostPort int32) *corev1.Pod {
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "ns", UID: uid},
		Spec:       corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "app"}}},
	}
	if hostPort > 0 {
		p.Spec.Containers[0].Ports = []corev1.ContainerPort{{HostPort: hostPort, ContainerPort: 80}}
	}
	return p
}

func TestEachPodOfTheNodeHasOneWorker(t *testing.T) {
	p, _, _ := newWorkers(t)
	h := p.podHandler()
	elsewhere := boundPod("b", "ub", 0)
	elsewhere.Spec.NodeName = "n2"
	h.OnAdd(boundPod("a", "ua", 0), true)
	h.OnAdd(elsewhere, true)
	first := p.findWorker("ns", "a")
	if first == nil || p.hasWorker("ub") || len(p.listWorkers()) != 1 {
		t.Fatalf("workers %v", p.byUID)
	}
	changed := boundPod("a", "ua", 0)
	changed.Labels = map[string]string{"new": "label"}
	h.OnUpdate(boundPod("a", "ua", 0), changed)
	if w := p.findWorker("ns", "a"); w != first || w.currentPod() != changed || !w.referencesChanged {
		t.Errorf("the worker did not get the change: %+v", w)
	}
	h.OnDelete(boundPod("a", "ua", 0))
	if !first.gone || !p.hasWorker("ua") {
		t.Error("the worker must know of the deletion, and stay until the pod has ended")
	}
	// The next pod of the name comes while the first one ends.
	h.OnAdd(boundPod("a", "ua2", 0), false)
	now := metav1.Now()
	first.pod.DeletionTimestamp = &now
	if w := p.findWorker("ns", "a"); w == nil || w.uid != "ua2" {
		t.Errorf("found %+v, want the new pod", w)
	}
	p.refuseNewWorkers()
	h.OnAdd(boundPod("late", "ul", 0), false)
	if p.hasWorker("ul") {
		t.Error("a worker was started after the end of Run")
	}
}

func TestADeletionThatTheWatchMissedReachesTheWorker(t *testing.T) {
	p, _, _ := newWorkers(t)
	h, pod := p.podHandler(), boundPod("a", "ua", 0)
	h.OnAdd(pod, true)
	h.OnDelete(lastKnown("ns/a", pod))
	if w := p.findWorker("ns", "a"); !w.gone {
		t.Error("the worker does not know that its pod is gone")
	}
}

func TestHostPortsArePublishedOnceAllAreKnown(t *testing.T) {
	p, _, ports := newWorkers(t)
	p.updatePodWorker(boundPod("a", "ua", 80), false)
	p.updatePodWorker(boundPod("b", "ub", 81), false)
	p.updatePodWorker(boundPod("without", "uc", 0), false)
	live := func(ip string) []lifecycle.Sandbox {
		return []lifecycle.Sandbox{{ID: "s", Ready: true, IPs: []string{ip}}}
	}
	show := func() string {
		list, known := ports.Services()
		out := []string{fmt.Sprint(known)}
		for _, s := range list {
			out = append(out, s.Front.String()+"->"+s.Backends[0].String())
		}
		return strings.Join(out, " ")
	}
	a, b := p.byUID["ua"], p.byUID["ub"]
	a.updateHostPorts(a.pod, live("10.1.0.1"), false)
	if got := show(); got != "false" {
		t.Errorf("half a list was published: %s", got)
	}
	b.stopWaitingForHostPorts() // the runtime cannot read this one
	if got, want := show(), "true TCP 0.0.0.0:80->10.1.0.1:80"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	b.updateHostPorts(b.pod, live("10.1.0.2"), false)
	if got, want := show(), "true TCP 0.0.0.0:80->10.1.0.1:80 TCP 0.0.0.0:81->10.1.0.2:80"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	// A worker that panicked leaves the ports of its pod open.
	next := p.replaceWorker(a)
	p.publishHostPorts()
	if got, want := show(), "true TCP 0.0.0.0:80->10.1.0.1:80 TCP 0.0.0.0:81->10.1.0.2:80"; got != want || p.byUID["ua"] != next {
		t.Errorf("after a panic: got %s, want %s", got, want)
	}
	next.updateHostPorts(next.pod, nil, false)
	if got, want := show(), "true TCP 0.0.0.0:81->10.1.0.2:80"; got != want {
		t.Errorf("without a sandbox: got %s, want %s", got, want)
	}
}

func TestAnOrphanEndsWithinTheGraceThatItWasMadeWith(t *testing.T) {
	p, told, _ := newWorkers(t)
	p.adoptOrphan(&cri.RuntimePod{UID: "u", Namespace: "ns", Name: "lost", Grace: 7 * time.Second})
	w := p.findWorker("ns", "lost")
	if w == nil || !w.orphan || !w.gone || *w.pod.DeletionGracePeriodSeconds != 7 || w.pod.DeletionTimestamp == nil {
		t.Fatalf("worker %+v", w)
	}
	w.recordEvent(corev1.EventTypeNormal, "Killing", "Killing", "note", "")
	if len(told.Events) > 0 {
		t.Errorf("an event about an object that does not exist: %s", <-told.Events)
	}
	p.adoptOrphan(&cri.RuntimePod{UID: "u", Namespace: "ns", Name: "lost"})
	if p.findWorker("ns", "lost") != w {
		t.Error("it was adopted twice")
	}
}

func TestABackOffIsReportedEachTimeItBegins(t *testing.T) {
	p, told, _ := newWorkers(t)
	w := newPodWorker(p.k, boundPod("a", "ua", 0), false)
	for _, step := range []struct{ reason, want string }{
		{lifecycle.ReasonContainerCreating, ""},
		{lifecycle.ReasonCrashLoopBackOff, "Warning BackOff Back-off restarting failed container app"},
		{lifecycle.ReasonCrashLoopBackOff, ""},
		{"", ""},
		{lifecycle.ReasonCrashLoopBackOff, "Warning BackOff Back-off restarting failed container app"},
		{lifecycle.ReasonErrImagePull, ""},
		{lifecycle.ReasonImagePullBackOff, `Normal BackOff Back-off pulling image "i"`},
	} {
		st := corev1.ContainerStatus{Name: "app", Image: "i"}
		if step.reason != "" {
			st.State.Waiting = &corev1.ContainerStateWaiting{Reason: step.reason}
		}
		w.reportBackOff(&corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{st}})
		got := ""
		if len(told.Events) > 0 {
			got = <-told.Events
		}
		if got != step.want {
			t.Errorf("%s: got event %q, want %q", step.reason, got, step.want)
		}
	}
}

func TestOnlyWorkersWhosePodsReferToAnObjectLookAgain(t *testing.T) {
	p, _, _ := newWorkers(t)
	user, other := boundPod("user", "u1", 0), boundPod("other", "u2", 0)
	user.Spec.Containers[0].EnvFrom = []corev1.EnvFromSource{{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "m"}}}}
	p.updatePodWorker(user, false)
	p.updatePodWorker(other, false)
	for _, w := range p.listWorkers() {
		<-w.syncRequested // of its beginning
	}
	p.syncPodsReferringTo("ConfigMap", "ns", "none")
	p.syncPodsReferringTo("ConfigMap", "elsewhere", "m")
	p.syncPodsReferringTo("Secret", "ns", "m")
	if woken := awake(p); len(woken) > 0 {
		t.Errorf("woken for nothing: %v", woken)
	}
	p.syncPodsReferringTo("ConfigMap", "ns", "m")
	if woken := awake(p); !slices.Equal(woken, []string{"user"}) {
		t.Errorf("woken: %v, want the user", woken)
	}
}

// awake returns the pods whose workers have been asked to sync.
func awake(p *podWorkers) []string {
	var out []string
	for _, w := range p.listWorkers() {
		if len(w.syncRequested) > 0 {
			out = append(out, w.pod.Name)
		}
	}
	return out
}

func TestTheWeightsOfTheClassesOfService(t *testing.T) {
	for _, c := range []struct {
		rule, peer             string
		allocatable, burstable int64
		want                   []string
	}{
		{
			rule: "a machine of its own", peer: "/", allocatable: 4000, burstable: 1500,
			want: []string{"/kubepods 4096 900", "/kubepods/burstable 1536 0", "/kubepods/besteffort 2 0"},
		},
		{
			rule: "a peer weighs as its pods and itself", peer: "peer1", allocatable: 4000,
			want: []string{"/peer1/kubepods 4096 900", "/peer1/kubepods/burstable 2 0", "/peer1/kubepods/besteffort 2 0", "/peer1 5120 0"},
		},
	} {
		var got []string
		for _, g := range qosCgroups(c.peer, c.allocatable, c.burstable, 900) {
			got = append(got, fmt.Sprintf("%s %d %d", g.path, g.limits.CPUShares, g.limits.Pids))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.rule, got, c.want)
		}
	}
}
