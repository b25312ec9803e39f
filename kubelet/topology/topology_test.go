package topology_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/fstest"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/kubelet/topology"
)

// devices provides a resource of which each container wants some. Each node has two.
type devices struct {
	free  []int // by node
	want  int
	given []topology.Mask
	err   error
}

func (d *devices) ListHints(pod *corev1.Pod, c *corev1.Container) map[corev1.ResourceName][]topology.Hint {
	want := d.want
	if c == nil {
		want *= len(pod.Spec.Containers)
	}
	return map[corev1.ResourceName][]topology.Hint{"device": topology.ListHints(1<<len(d.free)-1, func(m topology.Mask) (ever, now bool) {
		free := 0
		for _, n := range m.List() {
			free += d.free[n]
		}
		return 2*m.Count() >= want, free >= want
	})}
}

func (d *devices) Allocate(_ context.Context, _ *corev1.Pod, _ *corev1.Container, nodes topology.Mask) error {
	d.given = append(d.given, nodes)
	return d.err
}

func (d *devices) Release(types.UID) { d.given = nil }

func TestAPodGetsTheNodesThatItsPolicyAccepts(t *testing.T) {
	const refused = "TopologyAffinityError []"
	far := topology.Machine{Nodes: []topology.Node{
		{ID: 0, Distances: map[int]int{1: 30, 2: 20}}, {ID: 1, Distances: map[int]int{0: 30, 2: 30}}, {ID: 2, Distances: map[int]int{0: 20, 1: 30}},
	}}
	closest := map[string]string{"prefer-closest-numa-nodes": "true"}
	for _, c := range []struct {
		rule string
		cfg  topology.Config
		a, b devices
		want string // the reason, and the mask of each container
	}{
		{"none aligns nothing", topology.Config{}, devices{free: []int{0, 1}, want: 1}, devices{free: []int{1, 0}, want: 1}, " [0 0]"},
		{"the node that has both", topology.Config{Policy: "single-numa-node"}, devices{free: []int{1, 1}, want: 1}, devices{free: []int{0, 1}, want: 1}, " [2 2]"},
		{"no node has both", topology.Config{Policy: "restricted"}, devices{free: []int{0, 1}, want: 1}, devices{free: []int{1, 0}, want: 1}, refused},
		{"best effort takes it anyway", topology.Config{Policy: "best-effort"}, devices{free: []int{0, 1}, want: 1}, devices{free: []int{1, 0}, want: 1}, " [1 1]"},
		{"on as many nodes as the widest needs", topology.Config{Policy: "best-effort"}, devices{free: []int{1, 1}, want: 2}, devices{free: []int{1, 1}, want: 1}, " [3 3]"},
		{"what no node could hold may span", topology.Config{Policy: "restricted"}, devices{free: []int{2, 2}, want: 3}, devices{free: []int{2, 2}, want: 3}, " [3 3]"},
		{"but not with single-numa-node", topology.Config{Policy: "single-numa-node"}, devices{free: []int{2, 2}, want: 3}, devices{free: []int{2, 2}, want: 3}, refused},
		{"what one could hold may not", topology.Config{Policy: "restricted"}, devices{free: []int{1, 1}, want: 2}, devices{free: []int{1, 1}, want: 2}, refused},
		{"a pod as a whole", topology.Config{Policy: "restricted", Scope: "pod"}, devices{free: []int{1, 2}, want: 1}, devices{free: []int{2, 2}, want: 1}, " [2 2]"},
		{"the closest", topology.Config{Policy: "restricted", Options: closest, Machine: far}, devices{free: []int{2, 2, 2}, want: 3}, devices{free: []int{2, 2, 2}, want: 3}, " [5 5]"},
		{"one fails and the other takes back", topology.Config{}, devices{}, devices{err: errors.New("broken")}, "UnexpectedAdmissionError []"},
	} {
		aligner, err := topology.NewAligner(c.cfg, &c.a, &c.b)
		if err != nil {
			t.Fatal(err)
		}
		reason := ""
		if r := aligner.Admit(t.Context(), &corev1.Pod{Spec: corev1.PodSpec{Containers: make([]corev1.Container, 2)}}); r != nil {
			reason = r.Reason
		}
		if got := fmt.Sprintf("%s %v", reason, c.a.given); got != c.want {
			t.Errorf("%s: got %q, want %q", c.rule, got, c.want)
		}
	}
}

func TestBadSettingsAreRefusedByName(t *testing.T) {
	for want, cfg := range map[string]topology.Config{
		"topologyManagerPolicy:": {Policy: "strict"},
		"topologyManagerScope:":  {Scope: "node"},
		"fast: no such option":   {Options: map[string]string{"fast": "true"}},
		"has 9 NUMA nodes":       {Policy: "restricted", Machine: topology.Machine{Nodes: make([]topology.Node, 9)}},
	} {
		if _, err := topology.NewAligner(cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestTheMachineIsReadFromSysfs(t *testing.T) {
	for want, files := range map[string]map[string]string{
		"{[{0 0 0 0 0} {1 1 1 1 2} {3 1 1 1 2}] [{0 map[memory:1048576] map[0:10 2:21]} {2 map[hugepages-2Mi:4194304 memory:6291456] map[]}]}": {
			"cpu/online": "0-1,3", "node/online": "0,2", "node/node0/cpulist": "0", "node/node2/cpulist": "1,3", "node/node0/distance": "10 21",
			"node/node0/meminfo": "Node 0 MemTotal:  1024 kB\nNode 0 MemFree: 5 kB", "node/node2/meminfo": "Node 2 MemTotal: 10240 kB",
			"node/node2/hugepages/hugepages-2048kB/nr_hugepages": "2",
			"cpu/cpu1/topology/physical_package_id":              "1", "cpu/cpu3/topology/physical_package_id": "1",
			"cpu/cpu3/topology/thread_siblings_list": "1,3", "cpu/cpu3/cache/index3/shared_cpu_list": "1,3",
		},
		"{[{0 0 0 0 0}] [{0 map[memory:99] map[]}]}": {"cpu/online": "0"}, // a kernel without NUMA
	} {
		sys := fstest.MapFS{}
		for name, text := range files {
			sys["devices/system/"+name] = &fstest.MapFile{Data: []byte(text + "\n")}
		}
		if m, err := topology.ReadMachine(sys, 99); err != nil || fmt.Sprint(m) != want {
			t.Errorf("got %v, %v\nwant %s", m, err, want)
		}
	}
}
