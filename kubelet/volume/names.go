package volume

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/kubelet/spec"
)

// visibleNames are the names that a container sees in a volume of files: links
// into the published set, and between them the mount points of other volumes.
type visibleNames struct {
	links       map[string]string // by path below the volume: where it leads
	dirs        map[string]bool   // real directories, which lead to mount points
	mountPoints []string          // mount points
}

// planLinks returns the names for the files of a volume: one link for each
// first path element. Where another volume is mounted inside the directory
// below, holds its path, the links are further down, because a mount point
// inside a set would disappear with the set.
func planLinks(f files, below []string) visibleNames {
	n := visibleNames{links: map[string]string{}, dirs: map[string]bool{}, mountPoints: below}
	for _, p := range below {
		for d := path.Dir(p); d != "."; d = path.Dir(d) {
			n.dirs[d] = true
		}
	}
	for p := range f {
		name, rest, _ := strings.Cut(path.Clean(p), "/")
		up := ""
		for n.dirs[name] && rest != "" {
			var part string
			part, rest, _ = strings.Cut(rest, "/")
			name, up = name+"/"+part, up+"../"
		}
		if !n.dirs[name] && !slices.Contains(below, name) { // a mount hides a file of the same name
			n.links[name] = up + path.Join(dataLink, name)
		}
	}
	return n
}

// makeLinks makes the missing links and directories.
func (n visibleNames) makeLinks(dir string) error {
	for _, d := range slices.Sorted(maps.Keys(n.dirs)) { // parents first
		full := filepath.Join(dir, d)
		if info, err := os.Lstat(full); err == nil && !info.IsDir() {
			if err := os.Remove(full); err != nil {
				return fmt.Errorf("replace %s: %w", d, err)
			}
		}
		if err := os.MkdirAll(full, 0o755); err != nil {
			return fmt.Errorf("create directory %s: %w", d, err)
		}
	}
	for name, target := range n.links {
		full := filepath.Join(dir, name)
		if have, err := os.Readlink(full); err == nil && have == target {
			continue
		}
		if err := os.RemoveAll(full); err != nil {
			return fmt.Errorf("replace %s: %w", name, err)
		}
		if err := os.Symlink(target, full); err != nil {
			return fmt.Errorf("link %s: %w", name, err)
		}
	}
	return nil
}

// removeStaleNames removes the names in the directory at below that the volume
// no longer has.
func (n visibleNames) removeStaleNames(dir, below string) error {
	entries, err := os.ReadDir(filepath.Join(dir, below))
	if err != nil {
		return fmt.Errorf("list volume: %w", err)
	}
	for _, e := range entries {
		name := path.Join(below, e.Name())
		switch {
		case strings.HasPrefix(name, "..") || n.links[name] != "" || slices.Contains(n.mountPoints, name):
		case n.dirs[name]:
			if err := n.removeStaleNames(dir, name); err != nil {
				return err
			}
		default:
			if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
				return fmt.Errorf("remove %s: %w", name, err)
			}
		}
	}
	return nil
}

// mountPathsBelow returns the paths in a volume where the pod's containers
// mount other volumes.
func mountPathsBelow(pod *corev1.Pod, volume string) []string {
	var out []string
	for c := range spec.Containers(pod) {
		for i := range c.VolumeMounts {
			m := &c.VolumeMounts[i]
			if m.Name != volume || m.SubPath != "" || m.SubPathExpr != "" {
				continue
			}
			for _, inner := range MountsBelow(c, m.MountPath) {
				if !slices.Contains(out, inner) {
					out = append(out, inner)
				}
			}
		}
	}
	return out
}

// MountsBelow returns the container's mount paths inside the directory at,
// relative to it. Paths inside another returned path are left out.
func MountsBelow(c *corev1.Container, at string) []string {
	var out []string
	prefix := strings.TrimSuffix(path.Clean("/"+at), "/") + "/"
	for i := range c.VolumeMounts {
		if rel, ok := strings.CutPrefix(path.Clean("/"+c.VolumeMounts[i].MountPath), prefix); ok && rel != "" {
			out = append(out, rel)
		}
	}
	return slices.DeleteFunc(slices.Clone(out), func(p string) bool {
		return slices.ContainsFunc(out, func(q string) bool { return strings.HasPrefix(p, q+"/") })
	})
}

// MakeMountPoint makes the file or directory on which a container mounts
// another volume inside a volume of files. The runtime cannot make it, because
// the container's view of that volume is read-only.
func MakeMountPoint(volume, below string, dir bool) error {
	r, err := os.OpenRoot(volume)
	if err != nil {
		return fmt.Errorf("open volume: %w", err)
	}
	defer func() { _ = r.Close() }() // only read
	if info, err := r.Lstat(below); err == nil {
		if info.IsDir() == dir && info.Mode()&os.ModeSymlink == 0 {
			return nil
		}
		if err := r.RemoveAll(below); err != nil {
			return fmt.Errorf("replace mount point: %w", err)
		}
	}
	if dir {
		return wrapError("create mount point", r.MkdirAll(below, 0o755))
	}
	return wrapError("create mount point", errors.Join(r.MkdirAll(path.Dir(below), 0o755), r.WriteFile(below, nil, 0o644)))
}
