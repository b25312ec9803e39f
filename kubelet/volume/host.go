package volume

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/kubelet/spec"
)

// makeEmptyDir makes an emptyDir on disk, in memory or of huge pages. It never changes an
// existing one, as its mode and content belong to the pod by then.
func (s *Set) makeEmptyDir(pod *corev1.Pod, v *corev1.Volume) (Place, error) {
	dir := s.EmptyDir(pod.UID, v.Name)
	place := Place{Host: dir}
	switch medium := v.EmptyDir.Medium; {
	case medium == corev1.StorageMediumDefault:
		if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
			return place, wrapError("find directory", err)
		}
		return place, makeWorldWritableDir(dir, fsGroup(pod))
	case medium == corev1.StorageMediumMemory || isHugePages(medium):
		if err := os.MkdirAll(dir, 0o750); err != nil {
			return Place{}, fmt.Errorf("create directory: %w", err)
		}
		if mounted, err := isMount(dir); err != nil || mounted {
			return place, err
		}
		options := fmt.Sprintf("mode=%o", 0o777)
		if g := fsGroup(pod); g != nil {
			options = fmt.Sprintf("mode=%o,gid=%d", 0o2777, *g)
		}
		if isHugePages(medium) {
			return place, mountHugePages(pod, medium, dir, options)
		}
		if size := s.memoryLimit(pod, v.EmptyDir); size > 0 {
			options += fmt.Sprintf(",size=%d", size)
		}
		return place, mountTmpfs(dir, options)
	default:
		return Place{}, fmt.Errorf("emptyDir medium %q is not supported", v.EmptyDir.Medium)
	}
}

// makeWorldWritableDir makes a directory that every user may write to. It is made under
// another name and renamed, so that one with the wrong mode is never used.
func makeWorldWritableDir(dir string, group *int64) error {
	parent, name := filepath.Split(dir)
	temp := filepath.Join(parent, "..new_"+name) // no volume's name has dots
	if err := os.MkdirAll(parent, 0o750); err != nil {
		return fmt.Errorf("create directory: %w", err)
	}
	if err := os.Mkdir(temp, 0o700); err != nil && !errors.Is(err, os.ErrExist) {
		return fmt.Errorf("create directory: %w", err)
	}
	mode := os.FileMode(0o777)
	if group != nil {
		mode |= os.ModeSetgid
	}
	if err := errors.Join(os.Lchown(temp, -1, chownID(group)), os.Chmod(temp, mode)); err != nil {
		return fmt.Errorf("open directory: %w", err)
	}
	return wrapError("create directory", os.Rename(temp, dir))
}

// memoryLimit returns the size of an emptyDir in memory: the smallest of its
// size limit, the pod's memory limit and the node's allocatable memory.
func (s *Set) memoryLimit(pod *corev1.Pod, v *corev1.EmptyDirVolumeSource) int64 {
	allocatable := s.cfg.Allocatable()
	least := allocatable.Memory().Value()
	asked := int64(0)
	if v.SizeLimit != nil {
		asked = v.SizeLimit.Value()
	}
	for _, limit := range []int64{spec.PodResources(pod).MemoryLimitInBytes, asked} {
		if limit > 0 && (least <= 0 || limit < least) {
			least = limit
		}
	}
	return least
}

// ensureHostPath checks a hostPath volume against its type, and makes the path
// if the type asks for that. The errors are upstream's, because people search
// for them.
func ensureHostPath(h *corev1.HostPathVolumeSource) (Place, error) {
	kind := corev1.HostPathUnset
	if h.Type != nil {
		kind = *h.Type
	}
	place := Place{Host: h.Path}
	want := ""
	switch kind {
	case corev1.HostPathUnset:
		return place, nil // the runtime makes what is missing
	case corev1.HostPathDirectoryOrCreate, corev1.HostPathDirectory:
		kind, want = corev1.HostPathDirectory, "directory"
	case corev1.HostPathFileOrCreate, corev1.HostPathFile:
		kind, want = corev1.HostPathFile, "file"
	case corev1.HostPathSocket:
		want = "socket file"
	case corev1.HostPathCharDev:
		want = "character device"
	case corev1.HostPathBlockDev:
		want = "block device"
	default:
		return Place{}, fmt.Errorf("%s is an invalid volume type", kind)
	}
	if err := makeHostPath(h); err != nil {
		return Place{}, err
	}
	have, err := hostType(h.Path)
	if err != nil {
		return Place{}, fmt.Errorf("hostPath type check failed, %s is not a %s, unable to determine its type: %w", h.Path, want, err)
	}
	if have != kind {
		return Place{}, fmt.Errorf("hostPath type check failed: %s is not a %s, it's a %s", h.Path, want, have)
	}
	return place, nil
}

// makeHostPath makes a missing path if the type is DirectoryOrCreate or
// FileOrCreate.
func makeHostPath(h *corev1.HostPathVolumeSource) error {
	if _, err := os.Stat(h.Path); !errors.Is(err, os.ErrNotExist) {
		return nil
	}
	switch *h.Type {
	case corev1.HostPathDirectoryOrCreate:
		return wrapError("create directory", os.MkdirAll(h.Path, 0o755))
	case corev1.HostPathFileOrCreate:
		f, err := os.OpenFile(h.Path, os.O_CREATE|os.O_EXCL, 0o644)
		if err != nil {
			return fmt.Errorf("create file: %w", err)
		}
		return wrapError("create file", f.Close())
	default:
		return nil
	}
}

// hostType returns the type of the file at a path of the node.
func hostType(path string) (corev1.HostPathType, error) {
	info, err := os.Stat(path)
	if errors.Is(err, os.ErrNotExist) {
		return "", fmt.Errorf("path %q does not exist", path)
	}
	if err != nil {
		return "", fmt.Errorf("read path: %w", err)
	}
	switch m := info.Mode(); {
	case m.IsDir():
		return corev1.HostPathDirectory, nil
	case m.IsRegular():
		return corev1.HostPathFile, nil
	case m&os.ModeSocket != 0:
		return corev1.HostPathSocket, nil
	case m&os.ModeCharDevice != 0:
		return corev1.HostPathCharDev, nil
	case m&os.ModeDevice != 0:
		return corev1.HostPathBlockDev, nil
	default:
		return "", errors.New("only recognise file, directory, socket, block device and character device")
	}
}

// wrapError adds context to an error; it returns nil for nil.
func wrapError(what string, err error) error {
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return nil
}
