package volume

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/containerd/containerd/v2/core/mount"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/types"
)

// loopMajor is the major device number of loop devices.
const loopMajor = 7

// deviceDir returns the directory in which the pod's loop devices are held open.
func (s *Set) deviceDir(uid types.UID) string { return filepath.Join(s.PodDir(uid), "volume-devices") }

// holdDevice keeps a volume's loop device attached until releaseDevices is called, by a
// second loop device on top of it, as upstream does. Every process may detach a loop
// device that it can open. The kernel then gives its number to the next file, and a
// container that has detached its own volume could read and write another's.
func (s *Set) holdDevice(uid types.UID, volume, device string) error {
	var st unix.Stat_t
	if err := unix.Stat(device, &st); err != nil {
		return fmt.Errorf("find device: %w", err)
	}
	if unix.Major(st.Rdev) != loopMajor { // others take a capability to detach
		return nil
	}
	if holders, err := findLoopsBelow(s.deviceDir(uid)); err != nil || holders[volume] != "" {
		return err
	}
	// A free one would get its holder's number, or later show another's volume.
	if _, err := os.Stat(fmt.Sprintf("/sys/dev/block/%d:%d/loop", loopMajor, unix.Minor(st.Rdev))); err != nil {
		return fmt.Errorf("hold device %s: no file is attached to this loop device", device)
	}
	at := filepath.Join(s.deviceDir(uid), volume) // by this path the holder is found again
	if err := makeMountTarget(at, false); err != nil {
		return err
	}
	if err := unix.Mount(device, at, "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("bind device: %w", err)
	}
	holder, err := mount.SetupLoop(at, mount.LoopParams{Readonly: true})
	if err != nil {
		return errors.Join(fmt.Errorf("hold device %s: %w", device, err), unix.Unmount(at, 0)) // the next try binds it again
	}
	return wrapError("hold device", holder.Close())
}

// ReleaseDevices lets go of the raw block volumes of all pods in root, the directory of a
// kubelet's pods, whose containers have ended. It must be called before that is unmounted, and
// with the path that the kubelet had.
func ReleaseDevices(root string) error {
	s := &Set{cfg: Config{Root: root}}
	uids, err := s.Pods()
	for _, uid := range uids {
		err = errors.Join(err, s.detachHolders(uid))
	}
	return err
}

// releaseDevices undoes holdDevice for all volumes of a pod.
func (s *Set) releaseDevices(uid types.UID) error {
	if err := s.detachHolders(uid); err != nil {
		return err
	}
	return removeTree(s.deviceDir(uid))
}

// detachHolders detaches the loop devices that holdDevice has made. It writes nothing to a disk.
func (s *Set) detachHolders(uid types.UID) error {
	holders, err := findLoopsBelow(s.deviceDir(uid))
	if err != nil {
		return err
	}
	for _, loop := range holders {
		if err := mount.DetachLoopDevice(loop); err != nil {
			return fmt.Errorf("release device: %w", err)
		}
	}
	return nil
}

// findLoopsBelow returns the loop devices that show files below dir, by the files' paths
// in it.
func findLoopsBelow(dir string) (map[string]string, error) {
	const backingFile = "loop/backing_file" // only there while something is attached
	all, err := filepath.Glob("/sys/block/loop*/" + backingFile)
	if err != nil {
		return nil, fmt.Errorf("list loop devices: %w", err)
	}
	if real, err := filepath.EvalSymlinks(dir); err == nil {
		dir = real // the kernel shows real paths
	}
	found := map[string]string{}
	for _, path := range all {
		b, err := os.ReadFile(path)
		if errors.Is(err, os.ErrNotExist) || errors.Is(err, unix.ENXIO) {
			continue // detached meanwhile
		}
		if err != nil {
			return nil, fmt.Errorf("read loop device: %w", err)
		}
		if file, ok := strings.CutPrefix(strings.TrimSuffix(string(b), "\n"), dir+"/"); ok {
			found[file] = "/dev/" + filepath.Base(strings.TrimSuffix(path, "/"+backingFile))
		}
	}
	return found, nil
}
