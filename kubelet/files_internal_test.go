package kubelet

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/kubelet/cri"
	"skein.dev/skein/kubelet/cri/critest"
)

// logging starts a container in a runtime in memory, and returns its id and its
// log.
func logging(t *testing.T) (c *cri.Client, id, log string) {
	t.Helper()
	dir := t.TempDir()
	r, err := critest.Listen(t.Context(), filepath.Join(dir, "r.sock"), "i")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.Close)
	c = cri.New(filepath.Join(dir, "r.sock"), "n1")
	if err := c.Open(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	cfg := &runtimeapi.PodSandboxConfig{Metadata: &runtimeapi.PodSandboxMetadata{Name: "p", Namespace: "ns", Uid: "u"}, LogDirectory: dir}
	if _, err := c.Images.PullImage(t.Context(), &runtimeapi.PullImageRequest{Image: &runtimeapi.ImageSpec{Image: "i"}}); err != nil {
		t.Fatal(err)
	}
	s, err := c.RunPodSandbox(t.Context(), &runtimeapi.RunPodSandboxRequest{Config: cfg})
	if err != nil {
		t.Fatal(err)
	}
	made, err := c.CreateContainer(t.Context(), &runtimeapi.CreateContainerRequest{
		PodSandboxId: s.PodSandboxId, SandboxConfig: cfg,
		Config: &runtimeapi.ContainerConfig{
			Metadata: &runtimeapi.ContainerMetadata{Name: "app"}, Image: &runtimeapi.ImageSpec{Image: "i"}, Command: []string{"sleep"}, LogPath: "0.log",
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.StartContainer(t.Context(), &runtimeapi.StartContainerRequest{ContainerId: made.ContainerId}); err != nil {
		t.Fatal(err)
	}
	return c, made.ContainerId, filepath.Join(dir, "0.log")
}

var limits = logLimits{bytes: 1 << 20, files: 3}

func TestALogIsRotatedAtItsLimitAndTheOldestGo(t *testing.T) {
	c, id, log := logging(t)
	if err := limits.rotateIfLarge(t.Context(), c, log, id); err != nil {
		t.Fatal(err)
	}
	if old, _ := filepath.Glob(log + ".*"); len(old) != 0 {
		t.Errorf("a small log was rotated: %v", old)
	}
	var names []string
	for range limits.files + 2 {
		if err := os.Truncate(log, limits.bytes); err != nil { // a hole takes no disk
			t.Fatal(err)
		}
		if err := limits.rotateIfLarge(t.Context(), c, log, id); err != nil {
			t.Fatal(err)
		}
		if info, err := os.Stat(log); err != nil || info.Size() >= limits.bytes {
			t.Fatalf("the runtime has no new log: %v, %v", info, err)
		}
		old, _ := filepath.Glob(log + ".*")
		names = append(names, old[len(old)-1])
		time.Sleep(2 * time.Millisecond) // names have milliseconds
	}
	old, _ := filepath.Glob(log + ".*")
	if want := names[len(names)-(limits.files-1):]; !slices.Equal(old, want) {
		t.Errorf("old logs are %v, want the last ones %v", old, want)
	}
}

func TestALogThatCannotBeReopenedKeepsItsName(t *testing.T) {
	c, id, log := logging(t)
	if err := rotateLog(t.Context(), c, log, "unknown", limits.files); err == nil || !strings.Contains(err.Error(), "reopen") {
		t.Errorf("got %v", err)
	}
	if b, err := os.ReadFile(log); err != nil || len(b) == 0 {
		t.Errorf("the log that the runtime writes to is gone: %v", err)
	}
	// A kubelet that ended after the renaming: the runtime is told now.
	if err := os.Rename(log, log+".20261101-120000.000"); err != nil {
		t.Fatal(err)
	}
	if err := limits.rotateIfLarge(t.Context(), c, log, id); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(log); err != nil {
		t.Error(err)
	}
}

func TestTheDiskUsageOfADirectory(t *testing.T) {
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "a", "b"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "a", "b", "f"), make([]byte, 64<<10), 0o600); err != nil {
		t.Fatal(err)
	}
	hole, err := os.Create(filepath.Join(dir, "hole"))
	if err != nil {
		t.Fatal(err)
	}
	if err := hole.Truncate(1 << 30); err != nil {
		t.Fatal(err)
	}
	if err := hole.Close(); err != nil {
		t.Fatal(err)
	}
	bytes, files := measureDir(t.Context(), dir)
	if bytes < 64<<10 || bytes > 1<<20 || files != 5 {
		t.Errorf("%d bytes in %d files, want those on disk in 5", bytes, files)
	}
	if bytes, files := measureDir(t.Context(), filepath.Join(dir, "none")); bytes != 0 || files != 0 {
		t.Errorf("a directory that does not exist: %d bytes, %d files", bytes, files)
	}
}
