package volume

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// podMemory returns the pod's directory in the file system in memory.
func (s *Set) podMemory(uid types.UID) string { return filepath.Join(s.cfg.Memory, string(uid)) }

// secretDir returns the directory of a volume whose content must not reach a
// disk. Kubelets of older versions kept these volumes on disk. Their containers
// have mounted that directory, so it continues to be used for them.
func (s *Set) secretDir(pod *corev1.Pod, kind, name string) string {
	old := s.volumeDir(pod, kind, name)
	if _, err := os.Lstat(filepath.Join(old, dataLink)); err == nil {
		return old
	}
	return filepath.Join(s.podMemory(pod.UID), "kubernetes.io~"+kind, name)
}

// mountMemory mounts the file system in memory unless it is mounted. All pods
// share one, because each mount costs the kernel memory, and time at every
// container start that copies the mounts.
func (s *Set) mountMemory() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.memoryMounted {
		return nil
	}
	if err := os.MkdirAll(s.cfg.Memory, 0o700); err != nil {
		return fmt.Errorf("create directory for secrets: %w", err)
	}
	mounted, err := isMount(s.cfg.Memory)
	if err == nil && !mounted {
		err = mountTmpfs(s.cfg.Memory, "mode=0700")
	}
	s.memoryMounted = err == nil
	return err
}

// mountTmpfs mounts a file system in memory that is never swapped out, if the
// kernel supports that (since 6.4).
func mountTmpfs(dir, options string) error {
	err := unix.Mount("tmpfs", dir, "tmpfs", 0, options+",noswap")
	if errors.Is(err, unix.EINVAL) {
		err = unix.Mount("tmpfs", dir, "tmpfs", 0, options)
	}
	return wrapError("mount tmpfs", err)
}
