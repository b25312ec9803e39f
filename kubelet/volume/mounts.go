package volume

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
)

// mountPoints returns the mount points below dir, each before those inside it.
func mountPoints(dir string) ([]string, error) {
	if real, err := filepath.EvalSymlinks(dir); err == nil {
		dir = real // the kernel lists real paths
	}
	f, err := os.Open("/proc/self/mountinfo")
	if err != nil {
		return nil, fmt.Errorf("read mounts: %w", err)
	}
	defer func() { _ = f.Close() }() // only read
	var out []string
	sc := bufio.NewScanner(f)
	sc.Buffer(nil, 1<<20)
	for sc.Scan() {
		fields := strings.Fields(sc.Text())
		if len(fields) < 5 {
			continue
		}
		if p := unescapeOctal(fields[4]); strings.HasPrefix(p, dir+"/") {
			out = append(out, p)
		}
	}
	if err := sc.Err(); err != nil {
		return nil, fmt.Errorf("read mounts: %w", err)
	}
	return out, nil
}

// unescapeOctal decodes the octal escapes in mountinfo, such as \040 for a
// space.
func unescapeOctal(s string) string {
	if !strings.Contains(s, `\`) {
		return s
	}
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] == '\\' && i+3 < len(s) {
			if n, err := strconv.ParseUint(s[i+1:i+4], 8, 8); err == nil {
				b.WriteByte(byte(n))
				i += 3
				continue
			}
		}
		b.WriteByte(s[i])
	}
	return b.String()
}

// isMount reports whether dir is a mount point.
func isMount(dir string) (bool, error) {
	real, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return false, fmt.Errorf("find mount: %w", err)
	}
	list, err := mountPoints(filepath.Dir(real))
	return slices.Contains(list, real), err
}

// UnmountBelow unmounts everything below dir. Each mount is made private first:
// on machines with shared mounts the original would otherwise be unmounted
// together with its copy.
func UnmountBelow(dir string) error {
	list, err := mountPoints(dir)
	if err != nil {
		return err
	}
	for _, p := range list {
		if err := unmountTree(p); err != nil {
			return err
		}
	}
	return nil
}

// unmountTree unmounts p with everything mounted inside it. It returns nil if p
// is no mount point.
func unmountTree(p string) error {
	err := unix.Mount("", p, "", unix.MS_PRIVATE|unix.MS_REC, "")
	if err == nil {
		err = unix.Unmount(p, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
	}
	if err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("unmount %s: %w", p, err)
	}
	return nil
}

// removeTree unmounts everything below dir and then deletes dir. It fails if a
// mount is left, because the deletion would reach the mounted files.
func removeTree(dir string) error {
	if err := errors.Join(unmountTree(dir), UnmountBelow(dir)); err != nil {
		return err
	}
	left, err := mountPoints(dir)
	if err != nil {
		return err
	}
	if len(left) > 0 {
		return fmt.Errorf("remove %s: %s is still mounted", dir, left[0])
	}
	return wrapError("remove directory", os.RemoveAll(dir))
}

// SubPath provides a subPath of the volume at root, and makes it if it is
// missing. It returns a bind mount in the pod's own directory. The container
// could replace the original path with a link between check and mount, but not
// this one. What the node has mounted inside the subPath is not visible.
func (s *Set) SubPath(pod *corev1.Pod, volume, container string, index int, root, sub string) (string, error) {
	if filepath.IsAbs(sub) || slices.Contains(strings.Split(sub, "/"), "..") {
		return "", fmt.Errorf("subPath %q must be relative and stay in its volume", sub)
	}
	f, err := openInVolume(root, sub)
	if errors.Is(err, os.ErrNotExist) {
		if err := makeDirsInVolume(root, sub); err != nil {
			return "", err
		}
		f, err = openInVolume(root, sub)
	}
	if err != nil {
		return "", err
	}
	defer func() { _ = f.Close() }() // the mount holds it from here
	info, err := f.Stat()
	if err != nil {
		return "", fmt.Errorf("read subPath %q: %w", sub, err)
	}
	at := filepath.Join(s.PodDir(pod.UID), "volume-subpaths", volume, container, strconv.Itoa(index))
	if err := makeMountTarget(at, info.IsDir()); err != nil {
		return "", err
	}
	if err := unix.Mount(procPathOf(f), at, "", unix.MS_BIND, ""); err != nil {
		return "", fmt.Errorf("bind subPath %q: %w", sub, err)
	}
	return at, nil
}

// makeMountTarget makes an empty directory or file to mount on. A mount from an
// earlier start of the container is removed.
func makeMountTarget(at string, dir bool) error {
	if err := removeTree(at); err != nil {
		return err
	}
	if dir {
		return wrapError("create mount point", os.MkdirAll(at, 0o750))
	}
	if err := os.MkdirAll(filepath.Dir(at), 0o750); err != nil {
		return fmt.Errorf("create mount point: %w", err)
	}
	return wrapError("create mount point", os.WriteFile(at, nil, 0o640))
}
