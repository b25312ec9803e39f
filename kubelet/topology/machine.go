package topology

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/utils/cpuset"
)

// Machine is the layout of the CPUs that are online, and of the memory.
type Machine struct {
	CPUs  []CPU  // in ascending order
	Nodes []Node // likewise
}

// CPU is a hardware thread. Its core and its last-level cache go by the lowest CPU that they have.
type CPU struct{ ID, Core, Cache, Socket, Node int }

// Node is a NUMA node.
type Node struct {
	ID int
	// Memory has the bytes of huge pages of each size, and as "memory" the rest.
	Memory map[corev1.ResourceName]int64
	// Distances are the relative costs of an access to the memory of each node.
	Distances map[int]int
}

// SelectCPUs returns the CPUs for which keep is true.
func (m Machine) SelectCPUs(keep func(CPU) bool) cpuset.CPUSet {
	var ids []int
	for _, c := range m.CPUs {
		if keep(c) {
			ids = append(ids, c.ID)
		}
	}
	return cpuset.New(ids...)
}

// AllCPUs returns the set of all CPUs.
func (m Machine) AllCPUs() cpuset.CPUSet { return m.SelectCPUs(func(CPU) bool { return true }) }

// AllNodes returns the set of all nodes.
func (m Machine) AllNodes() Mask {
	var all Mask
	for _, n := range m.Nodes {
		all |= NewMask(n.ID)
	}
	return all
}

// ReadMachine reads the layout from sys, the file system at /sys. memory is the machine's, in
// bytes: a kernel without NUMA shows no nodes, and all of it counts as node 0.
func ReadMachine(sys fs.FS, memory int64) (Machine, error) {
	var m Machine
	online := readList(sys, "devices/system/cpu/online")
	if len(online) == 0 {
		return m, errors.New("read the machine's topology: no CPU in /sys/devices/system/cpu/online")
	}
	nodes, nodeOf := readList(sys, "devices/system/node/online"), map[int]int{}
	for _, id := range nodes {
		if id >= maskWidth {
			return m, fmt.Errorf("read the machine's topology: NUMA node %d is beyond %d", id, maskWidth-1)
		}
		dir := "devices/system/node/node" + strconv.Itoa(id)
		for _, cpu := range readList(sys, dir+"/cpulist") {
			nodeOf[cpu] = id
		}
		n := newNode(id, readMemTotal(sys, dir+"/meminfo"), readHugePages(sys, dir+"/hugepages"))
		for i, field := range strings.Fields(readText(sys, dir+"/distance")) {
			if d, err := strconv.Atoi(field); err == nil && i < len(nodes) {
				n.Distances[nodes[i]] = d
			}
		}
		m.Nodes = append(m.Nodes, n)
	}
	if len(nodes) == 0 {
		m.Nodes = []Node{newNode(0, memory, ReadHugePages(sys))}
	}
	for _, id := range online {
		m.CPUs = append(m.CPUs, readCPU(sys, id, nodeOf[id]))
	}
	return m, nil
}

// newNode returns a node with total bytes of memory, huge pages included.
func newNode(id int, total int64, hugePages map[corev1.ResourceName]int64) Node {
	for _, bytes := range hugePages {
		total -= bytes
	}
	hugePages[corev1.ResourceMemory] = total
	return Node{ID: id, Memory: hugePages, Distances: map[int]int{}}
}

// readCPU reads where a CPU lies. Virtual machines often tell less: then it is a core of its
// own, and shares its cache with its socket.
func readCPU(sys fs.FS, id, node int) CPU {
	dir := "devices/system/cpu/cpu" + strconv.Itoa(id)
	findLowest := func(files ...string) int {
		for _, f := range files {
			if cpus := readList(sys, path.Join(dir, f)); len(cpus) > 0 {
				return cpus[0]
			}
		}
		return id
	}
	return CPU{
		ID: id, Node: node, Socket: int(readNumber(sys, dir+"/topology/physical_package_id")),
		Core:  findLowest("topology/thread_siblings_list"),
		Cache: findLowest("cache/index3/shared_cpu_list", "topology/core_siblings_list"),
	}
}

// ReadHugePages returns the bytes that the machine has set aside as huge pages, for each size
// that its kernel knows, by the name of the resource: hugepages-2Mi.
func ReadHugePages(sys fs.FS) map[corev1.ResourceName]int64 {
	return readHugePages(sys, "kernel/mm/hugepages")
}

func readHugePages(sys fs.FS, dir string) map[corev1.ResourceName]int64 {
	out := map[corev1.ResourceName]int64{}
	entries, _ := fs.ReadDir(sys, dir) // a kernel without huge pages has none
	for _, e := range entries {
		var kib int64
		if _, err := fmt.Sscanf(e.Name(), "hugepages-%dkB", &kib); err == nil {
			name := corev1.ResourceHugePagesPrefix + resource.NewQuantity(kib<<10, resource.BinarySI).String()
			out[corev1.ResourceName(name)] = readNumber(sys, path.Join(dir, e.Name(), "nr_hugepages")) * kib << 10
		}
	}
	return out
}

// readMemTotal returns the bytes of the line "Node 0 MemTotal: 1024 kB", or 0.
func readMemTotal(sys fs.FS, file string) int64 {
	fields := strings.Fields(readText(sys, file))
	i := slices.Index(fields, "MemTotal:")
	if i < 0 || i+1 == len(fields) {
		return 0
	}
	kib, _ := strconv.ParseInt(fields[i+1], 10, 64) // 0 if it is no number
	return kib << 10
}

// readList returns the numbers of a list like 0-3,8; none if it cannot be read.
func readList(sys fs.FS, file string) []int {
	set, _ := cpuset.Parse(readText(sys, file))
	return set.List()
}

// readNumber returns the number in a file; 0 if it cannot be read.
func readNumber(sys fs.FS, file string) int64 {
	n, _ := strconv.ParseInt(readText(sys, file), 10, 64)
	return n
}

// readText returns a file's content without white space around it; "" if it cannot be read.
func readText(sys fs.FS, file string) string {
	b, _ := fs.ReadFile(sys, file)
	return strings.TrimSpace(string(b))
}
