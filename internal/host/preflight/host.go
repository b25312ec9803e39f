package preflight

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/mount-utils"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/engine"
	"skein.dev/skein/guard"
	"skein.dev/skein/internal/host/blkid"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/userns"
	"skein.dev/skein/network"
)

// hostLimits are the things that a peer runs with, but that keep some pods or volumes from working.
type hostLimits struct {
	privateRoot  bool  // mounts below / do not propagate
	noLoop       bool  // a container without loop devices
	noPodSysctls bool  // see engine.MaySetPodSysctls
	blkid        error // why the one that is installed cannot be used
}

func findHostLimits(ctx context.Context) hostLimits {
	var h hostLimits
	if mounts, err := mount.ParseMountInfo("/proc/thread-self/mountinfo"); err == nil {
		h.privateRoot = isRootPrivate(mounts)
	}
	if userns.Inside() {
		h.noLoop = unix.Access("/dev/loop-control", unix.R_OK|unix.W_OK) != nil
	}
	h.noPodSysctls = !engine.MaySetPodSysctls()
	if err := blkid.Check(ctx); errors.Is(err, blkid.ErrUnreliable) {
		h.blkid = err
	}
	return h
}

func isRootPrivate(mounts []mount.MountInfo) bool {
	for _, m := range slices.Backward(mounts) { // the last one covers the others
		if m.MountPoint == "/" {
			return !slices.ContainsFunc(m.OptionalFields, func(f string) bool { return strings.HasPrefix(f, "shared:") })
		}
	}
	return false
}

func (h hostLimits) listWarnings() []string {
	var out []string
	if h.privateRoot {
		out = append(out, "/ is not a shared mount, so pods that use mountPropagation (CSI drivers, node-exporter) cannot start; "+
			"run `mount --make-rshared /` now and at every boot")
	}
	if h.noLoop {
		out = append(out, "this is an unprivileged container without loop devices, so volumes of the class skein-local cannot be mounted here; "+
			"use hostPath or local volumes, or a virtual machine")
	}
	if h.noPodSysctls {
		out = append(out, "this container's AppArmor profile forbids setting pods' sysctls, so pods that are not root need NET_BIND_SERVICE for ports below 1024, "+
			"and pods that set sysctls cannot start; update LXC or Incus on the host")
	}
	if h.blkid != nil {
		out = append(out, fmt.Sprintf("volumes on block devices, skein-local among them, cannot be mounted: %v", h.blkid))
	}
	return out
}

// findExistingDir returns dir, or the directory in which it will be made.
func findExistingDir(dir string) string {
	for {
		if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) || filepath.Dir(dir) == dir {
			return dir
		}
		dir = filepath.Dir(dir)
	}
}

// checkExecutable fails if programs in the data directory cannot be executed.
func checkExecutable(dataDir string) error {
	var st unix.Statfs_t
	if unix.Statfs(findExistingDir(filepath.Join(dataDir, "programs")), &st) != nil || st.Flags&unix.ST_NOEXEC == 0 {
		return nil //nolint:nilerr // the start reports a directory that cannot be read
	}
	return hint.Add(
		fmt.Errorf("%s is on a file system that is mounted noexec, but Skein runs its guard and runc from there", dataDir),
		fmt.Sprintf("choose another --data-dir, or run `mkdir -p %[1]s && mount --bind %[1]s %[1]s && mount -o remount,bind,exec %[1]s` and add that to /etc/fstab", dataDir),
	)
}

// checkDNSPort fails if a program that listens on port 53 of all addresses keeps the cluster DNS
// from listening on its own.
func checkDNSPort(ctx context.Context, c Config) error {
	// Not the DNS's own address: the test would take queries from a server that runs there.
	for _, a := range (datadir.Settings{ServiceCIDRs: c.ServiceCIDRs}).APIAddresses() {
		for _, proto := range []string{"udp", "tcp"} {
			err := guard.CheckSocket(ctx, guard.Socket{Network: proto, Address: net.JoinHostPort(a.String(), "53"), BesideWildcard: true})
			if errors.Is(err, unix.EADDRINUSE) {
				return explainDNSPort(proto, findHolder(proto, 53))
			}
		}
	}
	return nil
}

func explainDNSPort(proto string, by process) error {
	remedy := "configure it to listen only on the machine's own addresses"
	if by.name == "dnsmasq" || by.name == "pihole-FTL" {
		remedy = fmt.Sprintf("add the lines `bind-dynamic` and `except-interface=%s` to its dnsmasq configuration and restart it", network.LocalLink)
	}
	return hint.Add(
		fmt.Errorf("port 53/%s: %s listens on all addresses, so the cluster DNS cannot listen on its own", proto, by),
		remedy+", or "+by.stopCommand(),
	)
}

// slowSync is the time of a sync from which on writes and elections are noticeably slow.
const slowSync = 100 * time.Millisecond

// AdviseDisk measures how long the disk of the store takes to sync a write, and returns a
// warning if that is too long. It leaves no file behind.
func AdviseDisk(c Config) []string {
	fd, err := unix.Open(findExistingDir(filepath.Join(c.DataDir, datadir.RaftDir)), unix.O_TMPFILE|unix.O_WRONLY|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return nil // not root, or a file system without such files
	}
	defer unix.Close(fd)
	times := make([]time.Duration, 5)
	for i := range times {
		began := time.Now()
		if _, err := unix.Pwrite(fd, make([]byte, 4096), 0); err != nil || unix.Fdatasync(fd) != nil {
			return nil
		}
		times[i] = time.Since(began)
	}
	return judgeSyncs(c.DataDir, times)
}

// judgeSyncs goes by the median: one slow sync may be another program's doing.
func judgeSyncs(dataDir string, times []time.Duration) []string {
	median := slices.Sorted(slices.Values(times))[len(times)/2]
	if median < slowSync {
		return nil
	}
	return []string{fmt.Sprintf("the disk of %s takes %v to sync a write, which delays every change to the cluster and every leader election; "+
		"put --data-dir on an SSD, or join this machine as a worker", dataDir, median.Round(time.Millisecond))}
}
