package kubelet_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/events"

	"skein.dev/skein/kubelet"
)

func TestAKubeletThatEndedRunsAgain(t *testing.T) {
	n := newNode(t)
	n.stop()
	cfg := n.config()
	k, err := kubelet.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	cfg.Kit.Informers.Start(t.Context().Done())
	for _, name := range []string{"first", "second"} {
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- k.Run(ctx) }()
		n.create(pod(name, nil))
		n.eventually(name, "running", running)
		n.readyNode()
		cancel()
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	}
}

func TestAPodIsNotStartedWithoutTheUserNamespaceThatItAsksFor(t *testing.T) {
	n := newNode(t)
	no, told := false, events.NewFakeRecorder(1000)
	n.stop()
	n.recorder = told
	n.start()
	n.create(pod("a", func(p *corev1.Pod) { p.Spec.HostUsers = &no }))
	for e := range told.Events {
		if strings.Contains(e, "FailedCreatePodSandBox") {
			if !strings.Contains(e, "runtime does not support user namespaces") {
				t.Errorf("told %q", e)
			}
			break
		}
	}
	if s, _ := n.runtime.Left(); s != 0 {
		t.Errorf("%d sandboxes", s)
	}
	handlers := n.readyNode().Status.RuntimeHandlers
	if len(handlers) != 1 || *handlers[0].Features.UserNamespaces || !*handlers[0].Features.RecursiveReadOnlyMounts {
		t.Errorf("the node tells %+v", handlers)
	}
}

func TestAPodMayNotTakeAllProcesses(t *testing.T) {
	n := newNode(t)
	n.create(pod("a", nil))
	n.eventually("a", "running", running)
	const file = "/kubepods/besteffort/poduid-a/pids.max"
	found, err := filepath.Glob("/sys/fs/cgroup/*/" + n.cgroup + file)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range append(found, "/sys/fs/cgroup/"+n.cgroup+file) { // cgroup v1, v2
		if b, err := os.ReadFile(f); err == nil && strings.TrimSpace(string(b)) != "max" {
			return
		}
	}
	t.Errorf("no limit in %v", found)
}

func TestAPeerWeighsAsItsCPUsBesideTheMachinesOtherServices(t *testing.T) {
	n := newNode(t)
	n.create(pod("a", nil))
	n.eventually("a", "running", running)
	for file, weighed := range map[string]int{"cpu/%s/cpu.shares": 1024, "%s/cpu.weight": 39} { // cgroup v1, v2
		b, err := os.ReadFile("/sys/fs/cgroup/" + fmt.Sprintf(file, n.cgroup))
		if err != nil {
			continue
		}
		if got, err := strconv.Atoi(strings.TrimSpace(string(b))); err != nil || got <= weighed {
			t.Errorf("%s is %d, not above one CPU's %d: %v", file, got, weighed, err)
		}
		return
	}
	t.Error("no weight is to be read")
}

func TestAVitalProcessOutweighsAllPods(t *testing.T) {
	n := newNode(t)
	n.readyNode()
	dir, file := filepath.Join("/sys/fs/cgroup/cpu", n.cgroup), "cpu.shares"
	if _, err := os.Stat(dir); err != nil { // cgroup v2
		dir, file = filepath.Join("/sys/fs/cgroup", n.cgroup), "cpu.weight"
	}
	if err := os.Mkdir(filepath.Join(dir, "watchdog"), 0o755); err != nil { // it starts after the kubelet
		t.Fatal(err)
	}
	defer os.Remove(filepath.Join(dir, "watchdog"))
	n.create(pod("a", nil))
	n.eventually("a", "running", running)
	weigh := func(cgroup string) int {
		b, _ := os.ReadFile(filepath.Join(dir, cgroup, file))
		weight, _ := strconv.Atoi(strings.TrimSpace(string(b)))
		return weight
	}
	if vital, pods := weigh("watchdog"), weigh("kubepods"); pods == 0 || vital <= pods {
		t.Errorf("%s is %d, and that of the pods %d", file, vital, pods)
	}
}

func TestLogsOfDeadContainersGo(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.create(pod("a", func(p *corev1.Pod) { p.Spec.Containers[0].TerminationMessagePath = "/dev/termination-log" }))
	n.eventually("a", "running", running)
	logs := filepath.Join(n.dir, "logs", "default_a_uid-a", "app")
	messages := filepath.Join(n.dir, "kubelet", "pods", "uid-a", "containers", "app")

	// A kubelet that ended between the two steps of a rotation.
	if err := os.Rename(filepath.Join(logs, "0.log"), filepath.Join(logs, "0.log.20261101-120000.000")); err != nil {
		t.Fatal(err)
	}
	n.eventually("a", "logging again", func(*corev1.Pod) bool {
		_, err := os.Stat(filepath.Join(logs, "0.log"))
		return err == nil
	})
	for i := range int32(2) {
		if err := n.runtime.Crash("app", 1); err != nil {
			t.Fatal(err)
		}
		n.eventually("a", "restarted", func(p *corev1.Pod) bool { return running(p) && p.Status.ContainerStatuses[0].RestartCount == i+1 })
	}
	for dir, want := range map[string][]string{logs: {"1.log", "2.log"}, messages: {"message-1", "message-2"}} {
		entries, err := os.ReadDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, e := range entries {
			got = append(got, e.Name())
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s has %v, want %v", filepath.Base(dir), got, want)
		}
	}
}

func TestASidecarIsAskedToEndAlsoWhenTheOthersUsedTheGrace(t *testing.T) {
	n := newNode(t)
	always := corev1.ContainerRestartPolicyAlways
	n.create(pod("a", func(p *corev1.Pod) {
		p.Spec.Containers[0].Command = []string{"stubborn"}
		p.Spec.InitContainers = []corev1.Container{{Name: "proxy", Image: newLocalImage, Command: []string{"sleep"}, RestartPolicy: &always}}
	}))
	n.eventually("a", "running", running)
	n.remove("a", 1)
	n.eventually("a", "gone", func(p *corev1.Pod) bool { return p == nil })
	if grace, told := n.runtime.Grace("proxy"); !told || grace < 2 {
		t.Errorf("it was given %d s (told %v), want 2", grace, told)
	}
}

// poison is a recorder that panics once, at the first event of a pod.
type poison struct {
	events.EventRecorder

	pod  string
	once sync.Once
}

func (p *poison) Eventf(about, related runtime.Object, kind, reason, action, note string, args ...any) {
	if ref, ok := about.(*corev1.ObjectReference); ok && ref.Name == p.pod {
		p.once.Do(func() { panic("poisonous") })
	}
	p.EventRecorder.Eventf(about, related, kind, reason, action, note, args...)
}

func TestAPodWhoseWorkerPanickedIsLookedAfterAgain(t *testing.T) {
	n := newNode(t)
	n.stop()
	n.recorder = &poison{EventRecorder: events.NewFakeRecorder(10000), pod: "a"}
	n.start()
	n.create(pod("a", func(p *corev1.Pod) { p.Spec.OS = &corev1.PodOS{Name: corev1.Windows} })) // refused, which is an event of the worker itself
	n.eventually("a", "refused", func(p *corev1.Pod) bool { return p != nil && p.Status.Reason == "PodOSNotSupported" })
	n.remove("a", 1)
	n.eventually("a", "gone", func(p *corev1.Pod) bool { return p == nil })
}

func (n *node) pullSecret(name, password string) {
	n.Helper()
	_, err := n.client.CoreV1().Secrets("default").Create(n.Context(), &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID("uid-" + name)},
		Data:       map[string][]byte{corev1.DockerConfigJsonKey: []byte(`{"auths":{"private.test":{"username":"u","password":"` + password + `"}}}`)},
	}, metav1.CreateOptions{})
	if err != nil {
		n.Fatal(err)
	}
}

func TestAPrivateImageIsNotThereForWhoMayNotPullIt(t *testing.T) {
	const private = "private.test/app:1"
	n := newNode(t)
	n.runtime.Protect(private, "right")
	n.pullSecret("mine", "right")
	of := func(secrets ...string) func(*corev1.Pod) {
		return func(p *corev1.Pod) {
			p.Spec.Containers[0].Image = private
			for _, s := range secrets {
				p.Spec.ImagePullSecrets = append(p.Spec.ImagePullSecrets, corev1.LocalObjectReference{Name: s})
			}
		}
	}
	n.create(pod("owner", of("mine")))
	n.eventually("owner", "running", running)
	n.stop()
	n.start() // what is known of images outlives the kubelet
	n.create(pod("thief", of()))
	n.create(pod("never", func(p *corev1.Pod) {
		of()(p)
		p.Spec.Containers[0].ImagePullPolicy = corev1.PullNever
	}))
	n.eventually("thief", "refused", func(p *corev1.Pod) bool { return waiting(p, "ErrImagePull") || waiting(p, "ImagePullBackOff") })
	n.eventually("never", "refused", func(p *corev1.Pod) bool { return waiting(p, "ErrImageNeverPull") })
	n.remove("thief", 1)
	n.eventually("thief", "gone", func(p *corev1.Pod) bool { return p == nil })
	before := n.runtime.Pulls()
	n.create(pod("friend", of("mine")))
	n.eventually("friend", "running", running)
	if got := n.runtime.Pulls(); got != before {
		t.Errorf("an image that the pod may use was pulled %d times", got-before)
	}
}

func TestARunningPodGetsOtherResourcesAsAWhole(t *testing.T) {
	n := newNode(t)
	of := func(cpu string) *corev1.ResourceRequirements {
		return &corev1.ResourceRequirements{Requests: resizableAmounts(cpu, "64Mi"), Limits: resizableAmounts(cpu, "64Mi")}
	}
	n.create(pod("a", func(p *corev1.Pod) { p.Spec.Resources = of("100m") }))
	has := func(cpu string) func(*corev1.Pod) bool {
		return func(p *corev1.Pod) bool {
			return running(p) && p.Status.Resources != nil && p.Status.Resources.Limits.Cpu().String() == cpu && resizing(p, corev1.PodResizeInProgress) == nil
		}
	}
	p := n.eventually("a", "told what it has", has("100m"))
	p.Spec.Resources = of("200m")
	if _, err := n.client.CoreV1().Pods("default").Update(t.Context(), p, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	p = n.eventually("a", "resized", has("200m"))
	if p.Status.ContainerStatuses[0].RestartCount != 0 {
		t.Errorf("restarted for it: %+v", p.Status.ContainerStatuses[0])
	}
	p.Spec.Resources = of("100000")
	if _, err := n.client.CoreV1().Pods("default").Update(t.Context(), p, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	p = n.eventually("a", "refused", func(p *corev1.Pod) bool { return resizing(p, corev1.PodResizePending) != nil })
	if got := p.Status.Resources.Limits.Cpu().String(); got != "200m" {
		t.Errorf("it has %s, want what it had before", got)
	}
}
