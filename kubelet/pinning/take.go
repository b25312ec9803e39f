package pinning

import (
	"cmp"
	"slices"

	"k8s.io/utils/cpuset"

	"skein.dev/skein/kubelet/topology"
)

// level tells the parts of a machine apart: it returns the one that a CPU belongs to.
type level func(topology.CPU) int

func bySocket(c topology.CPU) int { return c.Socket }
func byNode(c topology.CPU) int   { return c.Node }
func byCache(c topology.CPU) int  { return c.Cache }
func byCore(c topology.CPU) int   { return c.Core }

// groupCPUs returns the CPUs of each part, in the order of the parts' first CPUs.
func groupCPUs(cpus []topology.CPU, by level) [][]topology.CPU {
	var out [][]topology.CPU
	index := map[int]int{}
	for _, c := range cpus {
		if _, ok := index[by(c)]; !ok {
			index[by(c)], out = len(out), append(out, nil)
		}
		out[index[by(c)]] = append(out[index[by(c)]], c)
	}
	return out
}

// listLevels returns the levels that CPUs are packed by, from the largest parts to the smallest.
func (p *cpuPolicy) listLevels() []level {
	levels := []level{bySocket, byNode}
	if len(groupCPUs(p.machine.CPUs, byNode)) < len(groupCPUs(p.machine.CPUs, bySocket)) {
		slices.Reverse(levels) // several sockets make one node
	}
	if p.alignByCache {
		levels = append(levels, byCache)
	}
	return append(levels, byCore)
}

// takeCPUs returns n of the CPUs in from, which has that many.
func (p *cpuPolicy) takeCPUs(from cpuset.CPUSet, n int) cpuset.CPUSet {
	if p.spreadOverNodes {
		return p.takeSpread(from, n)
	}
	return p.takePacked(from, n)
}

// takePacked returns n of the CPUs in from that are close to each other.
func (p *cpuPolicy) takePacked(from cpuset.CPUSet, n int) cpuset.CPUSet {
	return cpuset.New(p.packCPUs(p.locateCPUs(from), n, p.listLevels())...)
}

// takeSpread is takePacked, but what no single node has room for comes in equal shares from as
// few nodes as can give those.
func (p *cpuPolicy) takeSpread(from cpuset.CPUSet, n int) cpuset.CPUSet {
	nodes := groupCPUs(p.locateCPUs(from), byNode)
	slices.SortStableFunc(nodes, compareLargestFirst)
	if n == 0 || len(nodes[0]) >= n {
		return p.takePacked(from, n)
	}
	unit := 1
	if p.wholeCores {
		unit = p.threads
	}
	for count := 2; count <= len(nodes); count++ {
		var ids []int
		for i, node := range nodes[:count] {
			share := (n/unit + count - 1 - i) / count * unit // the first ones get what is left over
			ids = append(ids, p.packCPUs(node, min(share, len(node)), p.listLevels())...)
		}
		if len(ids) == n {
			return cpuset.New(ids...)
		}
	}
	return p.takePacked(from, n)
}

// locateCPUs returns where the CPUs of a set lie.
func (p *cpuPolicy) locateCPUs(set cpuset.CPUSet) []topology.CPU {
	return slices.DeleteFunc(slices.Clone(p.machine.CPUs), func(c topology.CPU) bool { return !set.Contains(c.ID) })
}

func compareLargestFirst(a, b []topology.CPU) int { return len(b) - len(a) }

// packCPUs returns the ids of n of the free CPUs. At each level it takes the largest parts whole
// until one part has room for the rest, and for that the fullest such part: so a container spans
// few parts, and large ones stay free for large containers.
func (p *cpuPolicy) packCPUs(free []topology.CPU, n int, levels []level) []int {
	var ids []int
	if n == 0 || n == len(free) || len(levels) == 0 {
		for _, c := range free[:n] {
			ids = append(ids, c.ID)
		}
		return ids
	}
	parts := groupCPUs(free, levels[0])
	slices.SortStableFunc(parts, compareLargestFirst)
	for ; len(parts[0]) < n; parts = parts[1:] {
		ids, n = append(ids, p.packCPUs(parts[0], len(parts[0]), nil)...), n-len(parts[0])
	}
	parts = slices.DeleteFunc(parts, func(part []topology.CPU) bool { return len(part) < n })
	best := slices.MinFunc(parts, func(a, b []topology.CPU) int {
		return cmp.Or(p.countMissingCores(a, n)-p.countMissingCores(b, n), len(a)-len(b))
	})
	return append(ids, p.packCPUs(best, n, levels[1:])...)
}

// countMissingCores returns how many whole cores n CPUs could fill that the free ones do not have.
func (p *cpuPolicy) countMissingCores(free []topology.CPU, n int) int {
	missing := n / p.threads
	for _, core := range groupCPUs(free, byCore) {
		if len(core) == p.threads {
			missing--
		}
	}
	return max(missing, 0)
}
