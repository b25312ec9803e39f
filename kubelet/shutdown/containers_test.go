package shutdown_test

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/kubelet/cri"
	"skein.dev/skein/kubelet/cri/critest"
	"skein.dev/skein/kubelet/shutdown"
)

func TestContainersGetTheirGracePeriodWithoutAKubelet(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, err := os.MkdirTemp("", "halt") //nolint:usetesting // the path of a socket must be short
	check(err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	all := shutdown.Containers{Endpoint: filepath.Join(dir, "c.sock"), Node: "a", PodsDir: dir}
	runtime, err := critest.Listen(t.Context(), all.Endpoint, "image")
	check(err)
	defer runtime.Close()
	_, err = runtime.PullImage(t.Context(), &runtimeapi.PullImageRequest{Image: &runtimeapi.ImageSpec{Image: "image"}})
	check(err)
	start := func(name, node string, annotations map[string]string) (id string) {
		pod := &runtimeapi.PodSandboxConfig{Metadata: &runtimeapi.PodSandboxMetadata{Name: name, Namespace: "ns", Uid: name}, LogDirectory: filepath.Join(dir, name)}
		check(os.Mkdir(pod.LogDirectory, 0o700))
		sandbox, err := runtime.RunPodSandbox(t.Context(), &runtimeapi.RunPodSandboxRequest{Config: pod})
		check(err)
		c, err := runtime.CreateContainer(t.Context(), &runtimeapi.CreateContainerRequest{PodSandboxId: sandbox.PodSandboxId, SandboxConfig: pod, Config: &runtimeapi.ContainerConfig{
			Metadata: &runtimeapi.ContainerMetadata{Name: name}, Image: &runtimeapi.ImageSpec{Image: "image"}, LogPath: "0.log", Annotations: annotations,
			Labels: map[string]string{cri.LabelNode: node, cri.LabelPodNamespace: "ns", cri.LabelPodName: name, cri.LabelPodUID: name},
		}})
		check(err)
		_, err = runtime.StartContainer(t.Context(), &runtimeapi.StartContainerRequest{ContainerId: c.ContainerId})
		check(err)
		return c.ContainerId
	}
	db := start("db", "a", map[string]string{cri.AnnotationGrace: "45"})
	start("patient", "a", map[string]string{cri.AnnotationGrace: "3600"})
	start("hooked", "a", map[string]string{cri.AnnotationGrace: "45", cri.AnnotationPreStop: `{"sleep":{"seconds":1}}`})
	start("anothers", "b", nil)
	if got, err := all.ListPods(t.Context()); err != nil || !slices.Equal(got, []string{"ns/db", "ns/hooked", "ns/patient"}) {
		t.Errorf("got pods %v, %v", got, err)
	}

	check(all.Stop(t.Context()))
	for name, most := range map[string]int64{"db": 45, "patient": 120, "hooked": 44} {
		if got, _ := runtime.Grace(name); got > most || got < most-30 {
			t.Errorf("%s got %d s, want %d", name, got, most)
		}
	}
	if _, told := runtime.Grace("anothers"); told {
		t.Error("a container of another node was stopped")
	}
	if _, err := os.Stat(shutdown.InterruptionMark(filepath.Join(dir, "db"), db)); err != nil {
		t.Errorf("a Job would take its exit code for a success: %v", err)
	}
	if got, err := all.ListPods(t.Context()); err != nil || len(got) > 0 {
		t.Errorf("afterwards got pods %v, %v", got, err)
	}
}
