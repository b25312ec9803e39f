package kubelet

import (
	"context"
	"log/slog"
	"net/netip"
	"path/filepath"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/kubelet/cri"
	"skein.dev/skein/kubelet/cri/critest"
	"skein.dev/skein/kubelet/lifecycle"
)

// acting is a worker on a runtime in memory, whose loop is the test.
type acting struct {
	*testing.T
	w       *podWorker
	runtime *critest.Runtime
	ctx     context.Context //nolint:containedctx // of one test
}

func newActing(t *testing.T) *acting {
	t.Helper()
	p, _, _ := newWorkers(t)
	path := filepath.Join(t.TempDir(), "r.sock")
	r, err := critest.Listen(t.Context(), path, "i")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.Close)
	p.k.runtime, p.k.log = cri.New(path, "n1"), slog.New(slog.DiscardHandler)
	p.k.cfg.NodeIPs = []netip.Addr{netip.MustParseAddr("192.0.2.1")}
	if err := p.k.runtime.Open(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.k.runtime.Close() })
	a := &acting{T: t, w: newPodWorker(p.k, boundPod("a", "ua", 0), false), runtime: r, ctx: t.Context()}
	t.Cleanup(a.w.wg.Wait)
	return a
}

// container starts a container with this command in a sandbox of its own.
func (a *acting) container(name, command string) (sandbox, id string) {
	a.Helper()
	k := a.w.k
	if _, err := k.runtime.Images.PullImage(a.ctx, &runtimeapi.PullImageRequest{Image: &runtimeapi.ImageSpec{Image: "i"}}); err != nil {
		a.Fatal(err)
	}
	cfg := &runtimeapi.PodSandboxConfig{Metadata: &runtimeapi.PodSandboxMetadata{Name: name, Namespace: "ns", Uid: name}, LogDirectory: a.TempDir()}
	s, err := k.runtime.RunPodSandbox(a.ctx, &runtimeapi.RunPodSandboxRequest{Config: cfg})
	if err != nil {
		a.Fatal(err)
	}
	c, err := k.runtime.CreateContainer(a.ctx, &runtimeapi.CreateContainerRequest{PodSandboxId: s.PodSandboxId, SandboxConfig: cfg, Config: &runtimeapi.ContainerConfig{
		Metadata: &runtimeapi.ContainerMetadata{Name: name}, Image: &runtimeapi.ImageSpec{Image: "i"}, Command: []string{command}, LogPath: "0.log",
	}})
	if err != nil {
		a.Fatal(err)
	}
	if _, err := k.runtime.StartContainer(a.ctx, &runtimeapi.StartContainerRequest{ContainerId: c.ContainerId}); err != nil {
		a.Fatal(err)
	}
	return s.PodSandboxId, c.ContainerId
}

// perform dispatches actions and returns their results in the order in which
// they come, until the list of those that are no kills has ended.
func (a *acting) perform(actions ...lifecycle.Action) []string {
	a.Helper()
	a.w.dispatchActions(a.ctx, a.w.pod, lifecycle.Plan{Actions: actions}, nil)
	var out []string
	for {
		r := <-a.w.results
		a.w.handleActionResult(r)
		switch {
		case r.listDone:
			return out
		case r.failure != nil:
			out = append(out, string(r.failure.Action.Op)+" failed")
		default:
			out = append(out, string(r.action.Op))
		}
	}
}

func TestAFailedActionEndsTheListUnlessItWasAStart(t *testing.T) {
	a := newActing(t)
	sandbox, _ := a.container("x", "sleep")
	// A container that is not in the spec cannot start; the others do not need it.
	got := a.perform(
		lifecycle.Action{Op: lifecycle.Start, Name: "ghost"}, lifecycle.Action{Op: lifecycle.StopSandbox, ID: sandbox},
		lifecycle.Action{Op: "nonsense"}, lifecycle.Action{Op: lifecycle.RemoveSandbox, ID: sandbox},
	)
	if want := []string{"start failed", "stop-sandbox", "nonsense failed"}; !slices.Equal(got, want) {
		t.Errorf("results %v, want %v", got, want)
	}
	if s, _ := a.runtime.Left(); s != 1 {
		t.Error("the sandbox was removed after an action had failed")
	}
	if a.w.cancelActions != nil || a.w.retryAt.IsZero() {
		t.Errorf("the loop is not ready for the next plan: retry at %v", a.w.retryAt)
	}
	// What is gone already need not be removed.
	if got := a.perform(lifecycle.Action{Op: lifecycle.Remove, ID: "none"}); !slices.Equal(got, []string{"remove"}) {
		t.Errorf("removing what is not there: %v", got)
	}
}

func TestAKillDoesNotWaitForTheOtherActions(t *testing.T) {
	a := newActing(t)
	_, slow := a.container("slow", "stubborn")
	sandbox, _ := a.container("x", "sleep")
	got := a.perform(lifecycle.Action{Op: lifecycle.Kill, ID: slow, Name: "slow", Grace: 0}, lifecycle.Action{Op: lifecycle.StopSandbox, ID: sandbox})
	if want := []string{"stop-sandbox"}; !slices.Equal(got, want) {
		t.Fatalf("results %v, want %v while the kill goes on", got, want)
	}
	if r := <-a.w.results; r.action.Op != lifecycle.Kill || r.failure != nil {
		t.Errorf("the kill ended as %+v", r)
	}
	if grace, told := a.runtime.Grace("slow"); !told || grace != 2 {
		t.Errorf("it was given %d s, told %v; want the minimum of 2", grace, told)
	}
}

func TestTheAddressesThatAContainerSees(t *testing.T) {
	a := newActing(t)
	live := []lifecycle.Sandbox{{Ready: true, IPs: []string{"10.1.0.5", "fd00::5"}}}
	for _, c := range []struct {
		rule      string
		host      bool
		sandboxes []lifecycle.Sandbox
		pod       string
		ips       int
	}{
		{rule: "those of its sandbox", sandboxes: live, pod: "10.1.0.5", ips: 2},
		{rule: "none before there is one"},
		{rule: "the node's on its network", host: true, sandboxes: live, pod: "192.0.2.1", ips: 1},
	} {
		pod := boundPod("a", "ua", 0)
		pod.Spec.HostNetwork = c.host
		got := a.w.podWithAddresses(pod, c.sandboxes).Status
		if got.PodIP != c.pod || len(got.PodIPs) != c.ips || got.HostIP != "192.0.2.1" || len(got.HostIPs) != 1 {
			t.Errorf("%s: %+v", c.rule, got)
		}
		want := c.pod
		if got := a.w.podAddress(pod, c.sandboxes); got != want {
			t.Errorf("%s: probes ask %q, want %q", c.rule, got, want)
		}
	}
}

func TestTheEventOfAKillSaysWhy(t *testing.T) {
	for why, want := range map[string]string{
		"": "Stopping container app", "Stopping container": "Stopping container app", "Container app failed liveness probe": "Container app failed liveness probe",
	} {
		if got := killingEventText(lifecycle.Action{Name: "app", Why: why}); got != want {
			t.Errorf("%q: got %q, want %q", why, got, want)
		}
	}
	p, told, _ := newWorkers(t)
	pod := boundPod("a", "ua", 0)
	pod.Spec.InitContainers = []corev1.Container{{Name: "init"}}
	w := newPodWorker(p.k, pod, false)
	w.recordEvent(corev1.EventTypeNormal, "Killing", "Killing", string(make([]byte, 5000)), "init")
	if e := <-told.Events; len(e) > 1100 {
		t.Errorf("a note of %d bytes, more than the API takes", len(e))
	}
}

func TestAChangeDuringARefreshOfVolumesIsNotPutOff(t *testing.T) {
	w, changed := newActing(t).w, time.Now()
	w.refreshVolumesAt = changed
	w.handleActionResult(actionResult{listDone: true, refreshVolumesAt: changed.Add(48 * time.Minute)}) // for its token
	if late := w.refreshVolumesAt.Sub(changed); late != 0 {
		t.Errorf("the pod sees the change after %v", late)
	}
}
