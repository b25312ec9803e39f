package daemon

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/guard"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/kubelet/cri"
	"skein.dev/skein/kubelet/cri/critest"
)

func TestARemovedPeerGivesUpItsLeaseAndGivesContainersTheirGracePeriod(t *testing.T) {
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, err := os.MkdirTemp("", "gone") //nolint:usetesting // the path of a socket must be short
	check(dir, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	ctx, socket := t.Context(), filepath.Join(dir, "e.sock")
	runtime, err := critest.Listen(ctx, socket, "image")
	check(runtime, err)
	defer runtime.Close()
	image := &runtimeapi.ImageSpec{Image: "image"}
	check(runtime.PullImage(ctx, &runtimeapi.PullImageRequest{Image: image}))
	pod := &runtimeapi.PodSandboxConfig{Metadata: &runtimeapi.PodSandboxMetadata{Name: "db", Namespace: "ns", Uid: "db"}, LogDirectory: dir}
	sandbox, err := runtime.RunPodSandbox(ctx, &runtimeapi.RunPodSandboxRequest{Config: pod})
	check(sandbox, err)
	made, err := runtime.CreateContainer(ctx, &runtimeapi.CreateContainerRequest{PodSandboxId: sandbox.PodSandboxId, SandboxConfig: pod, Config: &runtimeapi.ContainerConfig{
		Metadata: &runtimeapi.ContainerMetadata{Name: "db"}, Image: image, LogPath: "0.log",
		Annotations: map[string]string{cri.AnnotationGrace: "45"}, Labels: map[string]string{cri.LabelNode: "a"},
	}})
	check(made, err)
	check(runtime.StartContainer(ctx, &runtimeapi.StartContainerRequest{ContainerId: made.ContainerId}))
	check(nil, guard.LeasePeers{LeaseTime: time.Minute, Peers: []guard.LeasePeer{{ServerID: "renewer"}}}.Save(dir))

	b := &base{
		Config: Config{Name: "a", DataDir: dir, StateDir: dir, RuntimeEndpoint: "unix://" + socket, CgroupParent: "/skein-test-none"},
		record: &datadir.Record{Name: "a"}, failures: parts.NewFailures(dir), log: slog.New(slog.DiscardHandler),
	}
	if err := b.endRemovedPeer(ctx); !strings.Contains(err.Error(), "was removed") {
		t.Errorf("got %v", err)
	}
	if got, _ := runtime.Grace("db"); got < 15 {
		t.Errorf("the container got %d s, want 45", got)
	}
	if asked, err := os.ReadFile(filepath.Join(dir, "lease-peers.json")); err != nil || strings.Contains(string(asked), "renewer") {
		t.Errorf("the watchdog goes on asking %s, error %v", asked, err)
	}
}
