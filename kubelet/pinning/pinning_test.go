package pinning_test

import (
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/cpuset"
	"pgregory.net/rapid"

	"skein.dev/skein/kubelet/pinning"
	"skein.dev/skein/kubelet/topology"
	"skein.dev/skein/tests/transcript"
)

// inventMachine returns two sockets, each a NUMA node with 10Gi, two caches and four cores. CPU n
// and n+8 are the threads of a core: node 0 has 0-3,8-11.
func inventMachine() topology.Machine {
	var m topology.Machine
	for id := range 16 {
		core := id % 8
		m.CPUs = append(m.CPUs, topology.CPU{ID: id, Core: core, Cache: core / 2 * 2, Socket: core / 4, Node: core / 4})
	}
	for id := range 2 {
		m.Nodes = append(m.Nodes, topology.Node{ID: id, Memory: map[corev1.ResourceName]int64{"memory": 10 << 30, "hugepages-1Gi": int64(id) << 30}})
	}
	return m
}

// settings are the head of a transcript.
type settings struct {
	CPU, Memory, Topology, ReservedCPUs string
	Options                             map[string]string
	Reserved                            corev1.ResourceList
	ReservedMemory                      map[int]corev1.ResourceList
}

func (s settings) open(file string) (*pinning.Pool, *topology.Aligner, error) {
	reserved, _ := cpuset.Parse(s.ReservedCPUs)
	pool, err := pinning.New(pinning.Config{
		Machine: inventMachine(), File: file, CPUPolicy: s.CPU, CPUOptions: s.Options, MemoryPolicy: s.Memory,
		Reserved: s.Reserved, ReservedCPUs: reserved, ReservedMemory: s.ReservedMemory,
	})
	if err != nil {
		return nil, nil, err
	}
	aligner, err := topology.NewAligner(topology.Config{Policy: topology.Policy(s.Topology), Machine: inventMachine()}, pool)
	if err == nil {
		err = pool.Load()
	}
	return pool, aligner, err
}

// makePod returns a Guaranteed pod. Each container is [init:|sidecar:]CPU[/MEMORY[/HUGEPAGES]].
func makePod(name string, containers []string) *corev1.Pod {
	pod := &corev1.Pod{Status: corev1.PodStatus{QOSClass: corev1.PodQOSGuaranteed}}
	pod.UID = types.UID(name)
	for i, text := range containers {
		kind, amounts, isInit := strings.Cut(text, ":")
		list := &pod.Spec.InitContainers
		if !isInit {
			amounts, list = text, &pod.Spec.Containers
		}
		c := corev1.Container{Name: fmt.Sprint("c", i), Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{}}}
		for j, amount := range strings.Split(amounts, "/") {
			c.Resources.Requests[[]corev1.ResourceName{"cpu", "memory", "hugepages-1Gi"}[j]] = resource.MustParse(amount)
		}
		if kind == "sidecar" {
			c.RestartPolicy = new(corev1.ContainerRestartPolicyAlways)
		}
		*list = append(*list, c)
	}
	return pod
}

// TestPodsComeAndGo replays admissions on the machine of inventMachine. The commands are
//
//	admit POD CONTAINER...  see makePod
//	release POD
//	restart [CPUS]          a new kubelet, with other reserved CPUs if they are given
func TestPodsComeAndGo(t *testing.T) {
	transcript.Run(t, "testdata/*.txt", func(t *testing.T, s settings) transcript.Command {
		t.Helper()
		file := filepath.Join(t.TempDir(), "pinning.json")
		pool, aligner, err := s.open(file)
		if err != nil {
			t.Fatal(err)
		}
		return func(out io.Writer, line string) error {
			switch f := strings.Fields(line); f[0] {
			case "admit":
				if r := aligner.Admit(t.Context(), makePod(f[1], f[2:])); r != nil {
					fmt.Fprintf(out, "%s: %s\n", r.Reason, r.Message)
				}
				for _, a := range pool.ListAssignments(types.UID(f[1])) {
					fmt.Fprintf(out, "%s: cpus [%s], memory on %v\n", a.Container, cpuset.New(a.CPUs...), a.Nodes.List())
				}
			case "release":
				aligner.Release(types.UID(f[1]))
			case "restart":
				if len(f) > 1 {
					s.ReservedCPUs = f[1]
				}
				if pool, aligner, err = s.open(file); err != nil {
					fmt.Fprintln(out, err)
				}
			default:
				return fmt.Errorf("unknown command %s", f[0])
			}
			fmt.Fprintf(out, "shared [%s]\n", pool.SharedCPUs())
			return nil
		}
	})
}

func TestNoCPUIsGivenTwiceAndNoneThatIsFreeIsWithheld(t *testing.T) {
	file := filepath.Join(t.TempDir(), "pinning.json")
	rapid.Check(t, func(rt *rapid.T) {
		option := rapid.SampledFrom([]string{"strict-cpu-reservation", "prefer-align-cpus-by-uncorecache", "distribute-cpus-across-numa"}).Draw(rt, "option")
		pool, aligner, err := settings{CPU: "static", Topology: "best-effort", ReservedCPUs: "5", Options: map[string]string{option: "true"}}.open(file)
		if err != nil {
			rt.Fatal(err)
		}
		taken := cpuset.New(5)
		for i, want := range rapid.SliceOfN(rapid.IntRange(1, 11), 1, 3).Draw(rt, "cpus") {
			pod := makePod(fmt.Sprint(i), []string{fmt.Sprint(want)})
			defer aligner.Release(pod.UID)
			if r := aligner.Admit(t.Context(), pod); (r == nil) != (taken.Size()+want <= 16) {
				rt.Fatalf("%d beside %s: %v", want, taken, r)
			} else if r != nil {
				continue
			}
			got := cpuset.New(pool.FindAssignment(pod.UID, "c0").CPUs...)
			if shared := pool.SharedCPUs(); got.Difference(taken).Difference(shared).Size() != want || got.Size() != want || shared.IsEmpty() {
				rt.Fatalf("%d beside %s: got %s, shared %s", want, taken, got, shared)
			}
			taken = taken.Union(got)
		}
	})
}

func TestBadSettingsAreRefusedByName(t *testing.T) {
	gib := corev1.ResourceList{"memory": resource.MustParse("1Gi")}
	for want, s := range map[string]settings{
		"cpuManagerPolicy: \"Static\"":             {CPU: "Static"},
		"static needs reservedSystemCPUs":          {CPU: "static"},
		"16 is not among":                          {ReservedCPUs: "16"},
		"align-by-socket: unknown or alpha option": {CPU: "static", Options: map[string]string{"align-by-socket": "true"}},
		"NUMA node 2 does not have 1Gi":            {Memory: "Static", ReservedMemory: map[int]corev1.ResourceList{2: gib}},
		"0 of memory in total, but must reserve":   {Memory: "Static", Reserved: gib},
	} {
		if _, _, err := s.open(""); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
