package agentdirs

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
	"k8s.io/mount-utils"

	"skein.dev/skein/engine"
	"skein.dev/skein/internal/host/datadir"
)

// agentDir is a directory of the peer and its name elsewhere.
type agentDir struct {
	own, wellKnown string
	// shared names may belong to other programs of the machine: files there are in use,
	// and are not covered.
	shared bool
	// engine is set for the directory of containerd's socket, into which another containerd may move.
	engine bool
	// ceded is set if the name belongs to a program that is installed, even while it has no files there.
	ceded bool
}

// WellKnownKubeletDir is where agents expect the kubelet's directory.
const WellKnownKubeletDir = "/var/lib/kubelet"

// KubeletPath returns the name by which the kubelet has its directory.
func KubeletPath(dataDir string) string {
	own := filepath.Join(dataDir, datadir.KubeletDir)
	if bound, err := datadir.IsSameFile(own, WellKnownKubeletDir); err == nil && bound {
		return WellKnownKubeletDir
	}
	return own
}

func listAgentDirs(dataDir string, e *engine.Engine) []agentDir {
	dirs := []agentDir{
		{own: filepath.Join(dataDir, datadir.KubeletDir), wellKnown: WellKnownKubeletDir},
		{own: filepath.Join(dataDir, "pods"), wellKnown: "/var/log/pods"},
		{own: filepath.Join(dataDir, "containers"), wellKnown: "/var/log/containers"},
	}
	if e != nil && e.Embedded() { // another engine has its own
		dirs = append(dirs,
			agentDir{own: e.AgentDir(), wellKnown: "/run/containerd", shared: true, engine: true, ceded: !e.OwnsAgentSocket()},
			agentDir{own: e.CNIConfDir(), wellKnown: "/etc/cni/net.d", shared: true},
		)
	}
	return slices.DeleteFunc(dirs, func(d agentDir) bool { return d.own == d.wellKnown })
}

// Bind shows the peer's directories under their well-known names, and
// returns the names that are to be used. The files stay in the peer's own directories:
// they alone are to be moved, measured or deleted. A name that something else has
// taken is left alone; then the directory has only its own.
func Bind(ctx context.Context, dataDir string, e *engine.Engine, log *slog.Logger) (kubelet, logs, links string) {
	var got []string
	for _, d := range listAgentDirs(dataDir, e) {
		if d.ceded {
			log.InfoContext(ctx, "leaving the directory to the machine's own containerd", "directory", d.wellKnown)
			continue
		}
		if err := d.bindDir(); err != nil {
			log.WarnContext(ctx, "cannot mount the directory where agents expect it", "directory", d.wellKnown, "is", d.own, "err", err)
			got = append(got, d.own)
			continue
		}
		got = append(got, d.wellKnown)
	}
	return got[0], got[1], got[2]
}

var (
	errTaken   = errors.New("pods of another program have volumes there")
	errInUse   = errors.New("another program has files there")
	errMounted = errors.New("pods have volumes mounted under Skein's directory; it will be bound after the next reboot")
)

// bindDir mounts the directory at its well-known name, unless that was done before. Its
// mounts propagate among themselves only: were they shared with own, each would be there
// twice.
func (d agentDir) bindDir() error {
	own, at := d.own, d.wellKnown
	for _, dir := range []string{own, at} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return fmt.Errorf("create directory: %w", err)
		}
	}
	if bound, err := datadir.IsSameFile(own, at); err != nil || bound {
		return err
	}
	if files, err := os.ReadDir(at); err != nil || d.shared && len(files) > 0 {
		return errors.Join(errInUse, err)
	}
	all, err := mount.ListProcMounts("/proc/thread-self/mounts")
	if err != nil {
		return fmt.Errorf("list mounts: %w", err)
	}
	hasMounts := func(dir string) bool {
		return slices.ContainsFunc(all, func(m mount.MountPoint) bool { return strings.HasPrefix(m.Path, dir+"/") })
	}
	// Files that lie there from an earlier cluster are covered, not lost.
	if hasMounts(at) || slices.ContainsFunc(all, func(m mount.MountPoint) bool { return m.Path == at }) {
		return errTaken
	}
	// An earlier version has pods with mounts there, and they would be taken
	// down in one place only.
	if hasMounts(own) {
		return errMounted
	}
	if err := unix.Mount(own, at, "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("bind directory: %w", err)
	}
	for _, propagation := range []uintptr{unix.MS_PRIVATE, unix.MS_SHARED} {
		if err := unix.Mount("", at, "", propagation, ""); err != nil {
			return errors.Join(fmt.Errorf("set propagation: %w", err), unix.Unmount(at, unix.MNT_DETACH))
		}
	}
	return nil
}

// Unbind ends all that is mounted at and below the well-known names of
// the peer's directories. Empty directories stay: to remove one would end the
// mounts that other peers of a lab have there. e may be nil.
func Unbind(dataDir string, e *engine.Engine, unmountBelow func(string) error) error {
	var errs []error
	for _, d := range listAgentDirs(dataDir, e) {
		errs = append(errs, d.unbindDir(unmountBelow))
	}
	return errors.Join(errs...)
}

func (d agentDir) unbindDir(unmountBelow func(string) error) error {
	if bound, _ := datadir.IsSameFile(d.own, d.wellKnown); !bound {
		return nil // never bound, or another's
	}
	if d.engine && d.hasGuest() {
		return d.handOver()
	}
	if err := unmountBelow(d.wellKnown); err != nil {
		return err
	}
	if err := unix.Unmount(d.wellKnown, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil {
		return fmt.Errorf("unmount %s: %w", d.wellKnown, err)
	}
	return nil
}

// hasGuest reports whether the directory has more than the socket that the peer puts there. A
// containerd that was installed after the directory was bound keeps its state in it.
func (d agentDir) hasGuest() bool {
	files, _ := os.ReadDir(d.own) // what cannot be read has nothing to spare
	return slices.ContainsFunc(files, func(f os.DirEntry) bool { return f.Name() != "containerd.sock" })
}

// handOver moves the directory out of the state directory, which is about to be cleared. It stays
// mounted at its well-known name with all that is below it, until the machine reboots.
func (d agentDir) handOver() error {
	stateDir := filepath.Dir(d.own)
	aside, err := os.MkdirTemp(filepath.Dir(stateDir), "containerd-")
	if err == nil {
		err = unix.Rename(d.own, aside) // unlike os.Rename it replaces an empty directory
	}
	if err != nil {
		return fmt.Errorf("%s is in use by another containerd (stop it, then try again): %w", d.wellKnown, err)
	}
	return nil
}
