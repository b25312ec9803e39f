// Package cgroup makes and removes the cgroups above those of containers: one
// for each QoS class and pod, in every mounted hierarchy.
//
// Its invariant: it makes and removes only cgroups below its own root, and removes
// only those without processes.
package cgroup

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// Limits of one cgroup. Zero means no limit.
type Limits struct {
	CPUShares   int64
	CPUQuota    int64 // in microseconds a period
	CPUPeriod   int64
	IOWeight    int64 // 1 to 1000; it counts with BFQ or iocost
	MemoryBytes int64
	Pids        int64
	Swap        Swap
	HugePages   map[string]uint64 // bytes by the kernel's name of the size, such as 2MB; 0 allows none
}

// DefaultIOWeight is the weight at the disk of a cgroup that is given none.
const DefaultIOWeight = 100

// hierarchy is one mounted cgroup tree: cgroup v2, or one of v1's controllers.
type hierarchy struct {
	dir         string
	unified     bool
	controllers []string
}

// Tree gives access to the kubelet's cgroups in all hierarchies.
type Tree struct {
	root        string
	hierarchies []hierarchy
}

// Open finds the mounted hierarchies. root is the cgroup below which the
// kubelet makes its own.
func Open(root string) (*Tree, error) {
	b, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return nil, fmt.Errorf("read mounts: %w", err)
	}
	h := parseMounts(b)
	if len(h) == 0 {
		return nil, errors.New("no cgroup hierarchy is mounted")
	}
	return &Tree{root: filepath.Join("/", root), hierarchies: h}, nil
}

// parseMounts returns the cgroup mounts in a mountinfo file, each directory
// once.
func parseMounts(mountinfo []byte) []hierarchy {
	var out []hierarchy
	for sc := bufio.NewScanner(bytes.NewReader(mountinfo)); sc.Scan(); {
		left, right, ok := strings.Cut(sc.Text(), " - ")
		l, r := strings.Fields(left), strings.Fields(right)
		if !ok || len(l) < 5 || len(r) < 3 || (r[0] != "cgroup" && r[0] != "cgroup2") {
			continue
		}
		h := hierarchy{dir: l[4], unified: r[0] == "cgroup2", controllers: strings.Split(r[2], ",")}
		out = slices.DeleteFunc(out, func(o hierarchy) bool { return o.dir == h.dir })
		out = append(out, h)
	}
	return dropStrayV1(out)
}

// dropStrayV1 leaves out the cgroup v1 mounts of a machine that uses v2, such as the net_cls of
// some VPN clients. A machine uses v1 if one of the controllers that limit pods is there.
func dropStrayV1(all []hierarchy) []hierarchy {
	isV1 := func(h hierarchy) bool { return !h.unified }
	limitsPods := func(h hierarchy) bool {
		return isV1(h) && slices.ContainsFunc([]string{"cpu", "memory", "pids"}, h.hasController)
	}
	if slices.ContainsFunc(all, limitsPods) || !slices.ContainsFunc(all, func(h hierarchy) bool { return h.unified }) {
		return all
	}
	return slices.DeleteFunc(all, isV1)
}

// Unified reports whether the node has only cgroup v2.
func (t *Tree) Unified() bool {
	return !slices.ContainsFunc(t.hierarchies, func(h hierarchy) bool { return !h.unified })
}

// Lacks returns the controllers that no hierarchy has.
func (t *Tree) Lacks(controllers ...string) []string {
	return slices.DeleteFunc(controllers, func(c string) bool {
		return slices.ContainsFunc(t.hierarchies, func(h hierarchy) bool { return h.hasController(c) })
	})
}

// hasController reports whether the hierarchy has the controller.
func (h hierarchy) hasController(controller string) bool {
	if !h.unified {
		return slices.Contains(h.controllers, controller)
	}
	b, err := os.ReadFile(filepath.Join(h.dir, "cgroup.controllers"))
	return err == nil && slices.Contains(strings.Fields(string(b)), controller)
}

// Ensure makes the cgroup at path with its parents in every hierarchy, and sets
// its limits. The path begins at the hierarchy's top, as the runtime gets it.
// It must be below the tree's root, or the root itself unless that is the top
// of all cgroups.
func (t *Tree) Ensure(path string, l Limits) error {
	if !t.isBelowRoot(path) && (t.root == "/" || filepath.Join("/", path) != t.root) {
		return fmt.Errorf("create cgroup %s: not below %s", path, t.root)
	}
	for _, h := range t.hierarchies {
		if err := h.makeDirs(path); err != nil {
			return fmt.Errorf("create cgroup %s in %s: %w", path, h.dir, err)
		}
	}
	return t.SetLimits(path, l)
}

// SetLimits sets the limits of a cgroup in the hierarchies that have it. It may be anywhere:
// the administrator can name those of the system's services.
func (t *Tree) SetLimits(path string, l Limits) error {
	found := false
	for _, h := range t.hierarchies {
		_, err := os.Stat(filepath.Join(h.dir, path))
		found = found || err == nil
		for name, value := range h.limitFiles(l, t.Unified()) {
			if err := writeControlFile(filepath.Join(h.dir, path, name), value); err != nil {
				return fmt.Errorf("limit cgroup %s: %w", path, err)
			}
		}
	}
	if !found {
		return fmt.Errorf("limit cgroup %s: %w", path, os.ErrNotExist)
	}
	return nil
}

// writeControlFile writes a control file if there is one: a missing controller cannot limit.
// It does not try to create it, which the kernel would answer with "permission denied".
func writeControlFile(path, value string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_TRUNC, 0)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	_, err = f.WriteString(value)
	return errors.Join(err, f.Close())
}

// isBelowRoot reports whether the cgroup is below the tree's root: only those
// may be changed.
func (t *Tree) isBelowRoot(path string) bool {
	p := filepath.Join("/", path)
	return p != t.root && (t.root == "/" || strings.HasPrefix(p, t.root+"/"))
}

// makeDirs makes the directories of path one by one. On the way v2 must enable
// the controllers for the children, and v1's cpuset must copy its CPUs and
// memory nodes.
func (h hierarchy) makeDirs(path string) error {
	dir := h.dir
	for step := range strings.SplitSeq(strings.Trim(filepath.Clean(path), "/"), "/") {
		if h.unified {
			h.enableControllers(dir)
		}
		child := filepath.Join(dir, step)
		if err := os.Mkdir(child, 0o755); err != nil && !errors.Is(err, os.ErrExist) {
			return err
		}
		if slices.Contains(h.controllers, "cpuset") && !h.unified {
			for _, f := range []string{"cpuset.cpus", "cpuset.mems"} {
				if err := inheritFile(dir, child, f); err != nil {
					return err
				}
			}
		}
		dir = child
	}
	if h.unified {
		h.enableControllers(dir) // for the containers; the pod's cgroup has no processes of its own
	}
	return nil
}

// enableControllers enables each controller for the children of dir. They are
// written one by one, as the kernel refuses all if one of them is not
// available.
func (h hierarchy) enableControllers(dir string) {
	b, err := os.ReadFile(filepath.Join(dir, "cgroup.controllers"))
	if err != nil {
		return
	}
	enabled, _ := os.ReadFile(filepath.Join(dir, "cgroup.subtree_control")) // each write takes the lock of all cgroups
	for c := range strings.FieldsSeq(string(b)) {
		if slices.Contains(strings.Fields(string(enabled)), c) {
			continue
		}
		_ = os.WriteFile(filepath.Join(dir, "cgroup.subtree_control"), []byte("+"+c), 0o644) // a missing controller cannot limit
	}
}

// inheritFile copies a control file from the parent cgroup if the child's is
// empty.
func inheritFile(parent, child, name string) error {
	have, err := os.ReadFile(filepath.Join(child, name))
	if err != nil || len(bytes.TrimSpace(have)) > 0 {
		return err
	}
	b, err := os.ReadFile(filepath.Join(parent, name))
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(child, name), b, 0o644)
}

// limitFiles returns the control files of this hierarchy with the values to
// write.
func (h hierarchy) limitFiles(l Limits, unified bool) map[string]string {
	has := func(c string) bool { return slices.Contains(h.controllers, c) }
	num := func(n int64) string { return strconv.FormatInt(n, 10) }
	if h.unified && !unified {
		return nil // hybrid: the controllers are in v1
	}
	out := h.memoryFiles(l)
	if l.IOWeight > 0 && h.unified {
		out["io.weight"], out["io.bfq.weight"] = num(l.IOWeight), num(l.IOWeight)
	} else if l.IOWeight > 0 && has("blkio") {
		out["blkio.bfq.weight"] = num(l.IOWeight)
	}
	if h.unified {
		if l.CPUShares > 0 {
			out["cpu.weight"] = num(Weight(l.CPUShares))
		}
		if l.CPUPeriod > 0 {
			quota := "max"
			if l.CPUQuota > 0 {
				quota = num(l.CPUQuota)
			}
			out["cpu.max"] = quota + " " + num(l.CPUPeriod)
		}
		if l.MemoryBytes > 0 {
			out["memory.max"] = num(l.MemoryBytes)
		}
		if l.Pids > 0 {
			out["pids.max"] = num(l.Pids)
		}
		return out
	}
	if has("cpu") && l.CPUShares > 0 {
		out["cpu.shares"] = num(l.CPUShares)
	}
	if has("cpu") && l.CPUQuota > 0 {
		out["cpu.cfs_period_us"], out["cpu.cfs_quota_us"] = num(l.CPUPeriod), num(l.CPUQuota)
	}
	if has("memory") && l.MemoryBytes > 0 {
		out["memory.limit_in_bytes"] = num(l.MemoryBytes)
	}
	if has("pids") && l.Pids > 0 {
		out["pids.max"] = num(l.Pids)
	}
	return out
}

// Weight converts CPU shares of cgroup v1 (2 to 262144) to a weight of v2 (1 to
// 10000) with the formula of KEP-2254.
func Weight(shares int64) int64 {
	return 1 + (min(max(shares, 2), 262144)-2)*9999/262142
}

// Remove removes the cgroup at path and those below it in every hierarchy. It
// fails with EBUSY while a process is in one of them.
func (t *Tree) Remove(path string) error {
	if !t.isBelowRoot(path) {
		return fmt.Errorf("remove cgroup %s: not below %s", path, t.root)
	}
	var errs []error
	for _, h := range t.hierarchies {
		if err := removeTree(filepath.Join(h.dir, path)); err != nil {
			errs = append(errs, fmt.Errorf("remove cgroup: %w", err))
		}
	}
	return errors.Join(errs...)
}

// Kill sends SIGKILL to the processes in the cgroup at path and below it, and
// does not wait for their end. It is for processes that the runtime has lost:
// they would keep the cgroup, and so the pod, for ever.
func (t *Tree) Kill(path string) error {
	if !t.isBelowRoot(path) {
		return fmt.Errorf("kill cgroup %s: not below %s", path, t.root)
	}
	var errs []error
	for _, h := range t.hierarchies {
		err := filepath.WalkDir(filepath.Join(h.dir, path), func(p string, d fs.DirEntry, err error) error {
			if err != nil || !d.IsDir() {
				return err
			}
			b, err := os.ReadFile(filepath.Join(p, "cgroup.procs"))
			if err != nil {
				return err
			}
			for f := range strings.FieldsSeq(string(b)) {
				pid, err := strconv.Atoi(f)
				if err != nil || pid <= 1 { // 0 is a process of another pid namespace
					continue
				}
				if err := syscall.Kill(pid, syscall.SIGKILL); err != nil && !errors.Is(err, syscall.ESRCH) {
					return fmt.Errorf("kill process %d: %w", pid, err)
				}
			}
			return nil
		})
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			errs = append(errs, fmt.Errorf("kill cgroup: %w", err))
		}
	}
	return errors.Join(errs...)
}

// removeTree removes the directories from the deepest upwards. Control files
// disappear with them.
func removeTree(dir string) error {
	var dirs []string
	err := filepath.WalkDir(dir, func(p string, d fs.DirEntry, err error) error {
		if errors.Is(err, os.ErrNotExist) {
			return nil
		}
		if err == nil && d.IsDir() {
			dirs = append(dirs, p)
		}
		return err
	})
	if err != nil {
		return err
	}
	for _, d := range slices.Backward(dirs) {
		if err := syscall.Rmdir(d); err != nil && !errors.Is(err, syscall.ENOENT) {
			return fmt.Errorf("%s: %w", d, err)
		}
	}
	return nil
}

// Pods returns the paths of all pod cgroups below the root, by pod UID.
func (t *Tree) Pods() map[string]string {
	out := map[string]string{}
	for _, h := range t.hierarchies {
		for _, class := range []string{"", "burstable", "besteffort"} {
			parent := filepath.Join(t.root, "kubepods", class)
			entries, err := os.ReadDir(filepath.Join(h.dir, parent))
			if err != nil {
				continue
			}
			for _, e := range entries {
				if uid, ok := strings.CutPrefix(e.Name(), "pod"); ok && e.IsDir() {
					out[uid] = filepath.Join(parent, e.Name())
				}
			}
		}
	}
	return out
}
