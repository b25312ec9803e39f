package cri_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/kubelet/cri"
	"skein.dev/skein/kubelet/cri/critest"
)

const image = "example.test/app:1"

// machine is a runtime that the kubelets of two nodes share.
type machine struct {
	*testing.T
	dir     string
	runtime *critest.Runtime
	client  *cri.Client
}

func newMachine(t *testing.T) *machine {
	t.Helper()
	m := &machine{T: t, dir: t.TempDir()}
	var err error
	if m.runtime, err = critest.Listen(t.Context(), filepath.Join(m.dir, "r.sock"), image); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(m.runtime.Close)
	m.client = m.open("n1")
	if _, err := m.client.Images.PullImage(t.Context(), &runtimeapi.PullImageRequest{Image: &runtimeapi.ImageSpec{Image: image}}); err != nil {
		t.Fatal(err)
	}
	return m
}

// open returns the client of a node's kubelet.
func (m *machine) open(node string) *cri.Client {
	m.Helper()
	c := cri.New("unix://"+filepath.Join(m.dir, "r.sock"), node)
	if err := c.Open(); err != nil {
		m.Fatal(err)
	}
	m.Cleanup(func() { _ = c.Close() })
	return c
}

func (m *machine) sandbox(node, pod string, attempt uint32) string {
	m.Helper()
	r, err := m.client.RunPodSandbox(m.Context(), &runtimeapi.RunPodSandboxRequest{Config: &runtimeapi.PodSandboxConfig{
		Metadata: &runtimeapi.PodSandboxMetadata{Name: pod, Namespace: "ns", Uid: pod, Attempt: attempt}, LogDirectory: m.dir,
		Labels:      map[string]string{cri.LabelNode: node, cri.LabelPodUID: pod, cri.LabelPodName: pod, cri.LabelPodNamespace: "ns"},
		Annotations: map[string]string{cri.AnnotationGrace: "7"},
	}})
	if err != nil {
		m.Fatal(err)
	}
	return r.PodSandboxId
}

func (m *machine) container(node, pod, sandbox string, attempt uint32, annotations map[string]string, command ...string) string {
	m.Helper()
	c, err := m.client.CreateContainer(m.Context(), &runtimeapi.CreateContainerRequest{
		PodSandboxId: sandbox, SandboxConfig: &runtimeapi.PodSandboxConfig{},
		Config: &runtimeapi.ContainerConfig{
			Metadata: &runtimeapi.ContainerMetadata{Name: "app", Attempt: attempt}, Image: &runtimeapi.ImageSpec{Image: image}, Command: command,
			Labels:      map[string]string{cri.LabelNode: node, cri.LabelPodUID: pod, cri.LabelContainerName: "app"},
			Annotations: annotations, LogPath: fmt.Sprintf("%s-%d.log", pod, attempt),
			Mounts: []*runtimeapi.Mount{{ContainerPath: "/dev/termination-log", HostPath: filepath.Join(m.dir, "message")}},
		},
	})
	if err != nil {
		m.Fatal(err)
	}
	return c.ContainerId
}

func (m *machine) start(id string) {
	m.Helper()
	if _, err := m.client.StartContainer(m.Context(), &runtimeapi.StartContainerRequest{ContainerId: id}); err != nil {
		m.Fatal(err)
	}
}

func TestAPodIsReadNewestFirst(t *testing.T) {
	m := newMachine(t)
	old := m.sandbox("n1", "p", 0)
	dead := m.container("n1", "p", old, 0, map[string]string{cri.AnnotationRestartCount: "4", cri.AnnotationHash: "h"}, "exit", "3")
	m.start(dead)
	if _, err := m.client.StopPodSandbox(t.Context(), &runtimeapi.StopPodSandboxRequest{PodSandboxId: old}); err != nil {
		t.Fatal(err)
	}
	now := m.sandbox("n1", "p", 1)
	live := m.container("n1", "p", now, 5, nil, "sleep")
	made := m.container("n1", "p", now, 6, nil, "sleep")
	m.start(live)
	sandboxes, containers, err := m.client.Pod(t.Context(), "p")
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, s := range sandboxes {
		got = append(got, fmt.Sprintf("%s/%d ready=%v ips=%d", s.ID, s.Attempt, s.Ready, len(s.IPs)))
	}
	for _, c := range containers {
		got = append(got, fmt.Sprintf("%s in %s/%d %s code=%d hash=%q", c.ID, c.SandboxID, c.Attempt, c.State, c.ExitCode, c.Hash))
	}
	want := []string{
		now + "/1 ready=true ips=1", old + "/0 ready=false ips=0",
		made + " in " + now + `/6 created code=0 hash=""`, live + " in " + now + `/5 running code=0 hash=""`, dead + " in " + old + `/4 exited code=3 hash="h"`,
	}
	if strings.Join(got, "\n") != strings.Join(want, "\n") {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestAKubeletSeesOnlyWhatCarriesItsNodesLabel(t *testing.T) {
	m := newMachine(t)
	m.start(m.container("n1", "mine", m.sandbox("n1", "mine", 0), 0, nil, "sleep"))
	m.sandbox("n2", "theirs", 0)
	for node, want := range map[string]types.UID{"n1": "mine", "n2": "theirs"} {
		c := m.open(node)
		all, err := c.List(t.Context())
		if err != nil || len(all) != 1 || all[want] == nil || all[want].Name != string(want) || all[want].Namespace != "ns" || all[want].Grace.Seconds() != 7 {
			t.Errorf("%s sees %v, %v", node, all, err)
		}
		if s, _, err := c.Pod(t.Context(), "theirs"); err != nil || (len(s) == 1) != (node == "n2") {
			t.Errorf("%s reads %d sandboxes of n2's pod, %v", node, len(s), err)
		}
	}
}

func TestATerminationMessageIsTheFileOrTheEndOfTheLog(t *testing.T) {
	const path = "/dev/termination-log"
	for _, c := range []struct {
		rule, file, policy, code, want string
	}{
		{rule: "the file", file: "done", policy: "File", code: "0", want: "done"},
		{rule: "the file wins over the log", file: "done", policy: "FallbackToLogsOnError", code: "1", want: "done"},
		{rule: "the log after an error", policy: "FallbackToLogsOnError", code: "1", want: "hello\n"},
		{rule: "no log after a success", policy: "FallbackToLogsOnError", code: "0"},
		{rule: "no log without the policy", policy: "File", code: "1"},
		{rule: "only the end of a long file", file: strings.Repeat("a", 10) + strings.Repeat("b", 4096), policy: "File", code: "0", want: strings.Repeat("b", 4096)},
	} {
		m := newMachine(t)
		if err := os.WriteFile(filepath.Join(m.dir, "message"), []byte(c.file), 0o600); err != nil {
			t.Fatal(err)
		}
		m.start(m.container("n1", "p", m.sandbox("n1", "p", 0), 0, map[string]string{
			cri.AnnotationMessagePath: path, cri.AnnotationMessagePolicy: c.policy,
		}, "exit", c.code))
		_, containers, err := m.client.Pod(t.Context(), "p")
		if err != nil {
			t.Fatal(err)
		}
		if got := containers[0].Message; got != c.want {
			t.Errorf("%s: got %.40q, want %.40q", c.rule, got, c.want)
		}
		// The status of an exited container is final: nobody reads the file again.
		if err := os.WriteFile(filepath.Join(m.dir, "message"), []byte("later"), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, containers, err = m.client.Pod(t.Context(), "p"); err != nil || containers[0].Message != c.want {
			t.Errorf("%s: the message changed to %.40q, %v", c.rule, containers[0].Message, err)
		}
	}
}

func TestTheHealthOfARuntime(t *testing.T) {
	m := newMachine(t)
	if h, err := m.client.Health(t.Context()); err != nil || h.Runtime != nil || h.Network != nil || h.Name != "critest" || len(h.Handlers) != 1 {
		t.Errorf("a runtime that works: %+v, %v", h, err)
	}
	m.runtime.Break("no CNI configuration")
	if h, err := m.client.Health(t.Context()); err != nil || h.Runtime != nil || h.Network == nil || !strings.Contains(h.Network.Error(), "no CNI configuration") {
		t.Errorf("a broken network: %+v, %v", h, err)
	}
	if err := m.client.CheckFeatures(t.Context(), &corev1.Pod{Spec: corev1.PodSpec{HostUsers: new(false)}}, ""); err == nil || !strings.Contains(err.Error(), "runtime does not support user namespaces") {
		t.Errorf("user namespaces: %v", err)
	}
	m.runtime.Close()
	if h, err := m.client.Health(t.Context()); err == nil {
		t.Errorf("a runtime that is away: %+v", h)
	}
	if _, _, err := m.client.Pod(t.Context(), "p"); err == nil || cri.IsNotFound(err) {
		t.Errorf("reading a pod meanwhile: %v", err)
	}
}

func TestACommandInAContainer(t *testing.T) {
	m := newMachine(t)
	id := m.container("n1", "p", m.sandbox("n1", "p", 0), 0, nil, "sleep")
	if _, _, err := m.client.Exec(t.Context(), id, []string{"true"}, 1); err == nil {
		t.Error("a command ran in a container that has not started")
	}
	m.start(id)
	if out, code, err := m.client.Exec(t.Context(), id, []string{"true"}, 1); err != nil || code != 0 || len(out) != 0 {
		t.Errorf("true: %q, %d, %v", out, code, err)
	}
	if out, code, err := m.client.Exec(t.Context(), id, []string{"false"}, 1); err != nil || code != 1 || string(out) != "false: no" {
		t.Errorf("false: %q, %d, %v", out, code, err)
	}
}
