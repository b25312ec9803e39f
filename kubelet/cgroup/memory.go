package cgroup

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
)

// ReadWorkingSet returns the bytes that the cgroup at path uses, without the cached files that
// the kernel would take back first.
func (t *Tree) ReadWorkingSet(path string) (int64, error) {
	unified := t.Unified()
	i := slices.IndexFunc(t.hierarchies, func(h hierarchy) bool { return unified || slices.Contains(h.controllers, "memory") })
	if i < 0 {
		return 0, errors.New("read memory of a cgroup: no hierarchy has the controller")
	}
	usageFile, inactiveKey := "memory.usage_in_bytes", "total_inactive_file "
	if unified {
		usageFile, inactiveKey = "memory.current", "inactive_file "
	}
	dir := filepath.Join(t.hierarchies[i].dir, path)
	usage, usageErr := os.ReadFile(filepath.Join(dir, usageFile))
	stat, statErr := os.ReadFile(filepath.Join(dir, "memory.stat"))
	if err := errors.Join(usageErr, statErr); err != nil {
		return 0, fmt.Errorf("read memory of cgroup %s: %w", path, err)
	}
	_, inactive, _ := bytes.Cut(stat, []byte("\n"+inactiveKey))
	return max(parseFirstLine(usage)-parseFirstLine(inactive), 0), nil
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
