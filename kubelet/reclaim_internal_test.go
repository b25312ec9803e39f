package kubelet

import (
	"errors"
	"os"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/kubelet/cgroup"
	"skein.dev/skein/kubelet/configfile"
	"skein.dev/skein/kubelet/cri"
	"skein.dev/skein/kubelet/lifecycle"
	"skein.dev/skein/kubelet/pressure"
	"skein.dev/skein/kubelet/volume"
)

// running gives the node a pod that requests memory, with its sandbox and
// container in the runtime.
func (a *acting) running(name, requests string) *podWorker {
	a.Helper()
	k, uid := a.w.k, types.UID("uid-"+name)
	pod := boundPod(name, uid, 0)
	pod.Spec.Containers[0].Name = name
	pod.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(requests)}
	k.workers.updatePodWorker(pod, false)
	labels := map[string]string{cri.LabelNode: "n1", cri.LabelPodUID: string(uid)}
	cfg := &runtimeapi.PodSandboxConfig{Metadata: &runtimeapi.PodSandboxMetadata{Name: name, Namespace: "ns", Uid: string(uid)}, Labels: labels, LogDirectory: a.TempDir()}
	s, err := k.runtime.RunPodSandbox(a.ctx, &runtimeapi.RunPodSandboxRequest{Config: cfg})
	if err != nil {
		a.Fatal(err)
	}
	if _, err := k.runtime.Images.PullImage(a.ctx, &runtimeapi.PullImageRequest{Image: &runtimeapi.ImageSpec{Image: "i"}}); err != nil {
		a.Fatal(err)
	}
	c, err := k.runtime.CreateContainer(a.ctx, &runtimeapi.CreateContainerRequest{PodSandboxId: s.PodSandboxId, SandboxConfig: cfg, Config: &runtimeapi.ContainerConfig{
		Metadata: &runtimeapi.ContainerMetadata{Name: name}, Image: &runtimeapi.ImageSpec{Image: "i"}, Command: []string{"sleep"}, Labels: labels, LogPath: "0.log",
	}})
	if err != nil {
		a.Fatal(err)
	}
	if _, err := k.runtime.StartContainer(a.ctx, &runtimeapi.StartContainerRequest{ContainerId: c.ContainerId}); err != nil {
		a.Fatal(err)
	}
	w := k.workers.byUID[uid]
	w.sandboxes = []lifecycle.Sandbox{{ID: s.PodSandboxId, Ready: true}}
	return w
}

func TestPodsAreEvictedOneAfterTheOther(t *testing.T) {
	a := newActing(t)
	within, above, far := a.running("within", "100Mi"), a.running("above", "1Mi"), a.running("far", "1Mi")
	m, err := newEvictionManager(a.w.k)
	if err != nil {
		t.Fatal(err)
	}
	short := []pressure.Short{{
		Threshold: pressure.Threshold{Signal: pressure.Memory, Amount: 1 << 60}, Sample: pressure.Sample{Available: 1, Capacity: 1000},
	}}
	evicted := func() string {
		out := ""
		for _, w := range []*podWorker{within, above, far} {
			if w.isEvicted() {
				out += w.pod.Name + " "
			}
		}
		return out
	}
	for _, step := range []struct {
		rule   string
		before func()
		short  []pressure.Short
		want   string
	}{
		{rule: "without figures of the pods none is", short: short},
		{
			rule: "none while nothing is short", before: func() {
				a.runtime.Use("within", 90<<20)
				a.runtime.Use("above", 10<<20)
				a.runtime.Use("far", 50<<20)
			},
		},
		{rule: "the one that is furthest above its request", short: short, want: "far "},
		{rule: "no other while that one ends", short: short, want: "far "},
		{rule: "then the next", before: func() { far.sandboxes = nil }, short: short, want: "above far "},
		{rule: "at last one that is within its request", before: func() { above.sandboxes = nil }, short: short, want: "within above far "},
		{rule: "and then there is none left", before: func() { within.sandboxes = nil }, short: short, want: "within above far "},
	} {
		if step.before != nil {
			step.before()
		}
		m.reclaimResources(a.ctx, step.short)
		if got := evicted(); got != step.want {
			t.Errorf("%s: evicted are %q, want %q", step.rule, got, step.want)
		}
	}
	if why := far.evicted; why.Reason != lifecycle.ReasonEvicted || why.OwnFault {
		t.Errorf("the reason is %+v", why)
	}
}

func TestASlowSurveyOfTheDiskHoldsUpNothingAndBlamesNobody(t *testing.T) {
	a := newActing(t)
	k := a.w.k
	k.cfg.RootDir, k.cfg.LogDir, k.volumes, k.cgroups = t.TempDir(), t.TempDir(), &volume.Set{}, &cgroup.Tree{}
	k.node = newNodeSyncer(&k.cfg, k.runtime)
	configfile.SetDefaults(&k.cfg.Settings)
	modest, hungry, writer := a.running("modest", "1Mi"), a.running("hungry", "1Mi"), a.running("writer", "1Mi")
	a.runtime.Use("hungry", 50<<20)
	m, err := newEvictionManager(k)
	if err = errors.Join(err, os.WriteFile(k.specNode().PodLogDir(writer.pod), make([]byte, 1<<20), 0o600)); err != nil {
		t.Fatal(err)
	}
	var since time.Time
	reclaim := func(signal pressure.Signal) {
		m.reclaimResources(a.ctx, []pressure.Short{{Threshold: pressure.Threshold{Signal: signal, Amount: 1 << 60}, Sample: pressure.Sample{Available: 1<<60 - 1}, Since: since}})
	}
	release := a.runtime.HoldStats()
	if reclaim(pressure.NodeDisk); m.lastEvicted != nil {
		t.Fatalf("%s was evicted before any pod was measured", m.lastEvicted.podName())
	}
	if reclaim(pressure.Memory); !hungry.isEvicted() {
		t.Error("no memory was reclaimed meanwhile")
	}
	hungry.sandboxes = nil
	release()
	<-m.survey.done
	if reclaim(pressure.NodeDisk); !writer.isEvicted() || modest.isEvicted() {
		t.Errorf("%s was evicted last, want the writer", m.lastEvicted.podName())
	}

	// Figures of an earlier shortage do not count.
	writer.sandboxes = nil
	m.survey = m.startSurvey(a.ctx, pressure.NodeDisk, nil)
	<-m.survey.done
	m.survey.used[modest.uid], since = map[string]int64{"": 1 << 30}, time.Now()
	if reclaim(pressure.NodeDisk); modest.isEvicted() {
		t.Error("a pod was evicted for files that it has deleted")
	}
}
