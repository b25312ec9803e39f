package cgroup

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
)

// ReadMemoryInUse returns the bytes that the cgroup at path uses, without the caches that the
// kernel would take back. Upstream's working set counts files that were read twice, and so
// evicts a database for its cache.
func (t *Tree) ReadMemoryInUse(path string) (int64, error) {
	usageFile, caches := "memory.usage_in_bytes", []string{"total_inactive_file", "total_active_file"}
	if t.Unified() {
		usageFile, caches = "memory.current", []string{"inactive_file", "active_file", "slab_reclaimable"}
	}
	usage, usageErr := t.readMemoryFile(path, usageFile)
	stat, statErr := t.readMemoryFile(path, "memory.stat")
	if err := cmp.Or(usageErr, statErr); err != nil {
		return 0, fmt.Errorf("read memory of cgroup %s: %w", path, err)
	}
	used := parseFirstLine(usage)
	for _, key := range caches {
		_, cached, _ := bytes.Cut(stat, []byte("\n"+key+" "))
		used -= parseFirstLine(cached)
	}
	return max(used, 0), nil
}

// HasMemoryLimit reports whether the cgroup at path is limited to so many bytes, or fewer.
func (t *Tree) HasMemoryLimit(path string, most int64) bool {
	name := "memory.limit_in_bytes"
	if t.Unified() {
		name = "memory.max"
	}
	text, _ := t.readMemoryFile(path, name) // a missing controller cannot limit
	limit := parseFirstLine(text)
	return limit > 0 && limit <= most
}

// readMemoryFile returns a control file of the memory controller.
func (t *Tree) readMemoryFile(path, name string) ([]byte, error) {
	i := slices.IndexFunc(t.hierarchies, func(h hierarchy) bool { return t.Unified() || slices.Contains(h.controllers, "memory") })
	if i < 0 {
		return nil, errors.New("no cgroup hierarchy has the controller")
	}
	return os.ReadFile(filepath.Join(t.hierarchies[i].dir, path, name))
}

// parseFirstLine returns the number in the first line, 0 if there is none.
func parseFirstLine(text []byte) int64 {
	line, _, _ := bytes.Cut(text, []byte("\n"))
	n, _ := strconv.ParseInt(string(line), 10, 64)
	return n
}

// Swap says whether the processes in a cgroup and below may be swapped out. The zero value
// leaves it as it is.
type Swap int

// The values of Swap.
const (
	ForbidSwap Swap = iota + 1
	AllowSwap       // only with cgroup v2
)

// memoryFiles returns the control files for swap and huge pages, with the values to write.
func (h hierarchy) memoryFiles(l Limits) map[string]string {
	out := map[string]string{}
	switch {
	case h.unified && l.Swap == ForbidSwap:
		out["memory.swap.max"] = "0"
	case h.unified && l.Swap == AllowSwap:
		out["memory.swap.max"] = "max"
	case slices.Contains(h.controllers, "memory") && l.Swap == ForbidSwap:
		out["memory.swappiness"] = "0" // new children inherit it; v1 has no limit of swap alone
	}
	for size, limit := range l.HugePages {
		if h.unified {
			out["hugetlb."+size+".max"] = strconv.FormatUint(limit, 10)
		} else if slices.Contains(h.controllers, "hugetlb") {
			out["hugetlb."+size+".limit_in_bytes"] = strconv.FormatUint(limit, 10)
		}
	}
	return out
}
