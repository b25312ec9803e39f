package engine

import (
	"errors"
	"io/fs"

	"golang.org/x/sys/unix"

	"skein.dev/skein/internal/host/userns"
)

// mayLowerOOMScores reports whether this process has CAP_SYS_RESOURCE on the machine. The
// guard starts containerd with the same capabilities.
func mayLowerOOMScores() bool {
	hdr := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var data [2]unix.CapUserData
	if userns.Inside() || unix.Capget(&hdr, &data[0]) != nil {
		return false
	}
	return data[0].Effective&(1<<unix.CAP_SYS_RESOURCE) != 0
}

// MaySetPodSysctls reports whether runc can write a pod's network sysctls. It opens them through
// a /proc that is mounted nowhere, and the AppArmor profiles of older versions of LXC take such
// a path for one below /sys and deny it. The check opens one in the same way, and writes nothing.
func MaySetPodSysctls() bool {
	config, err := unix.Fsopen("proc", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return true // runc uses the mounted /proc then
	}
	defer unix.Close(config)
	if unix.FsconfigCreate(config) != nil {
		return true
	}
	proc, err := unix.Fsmount(config, unix.FSMOUNT_CLOEXEC, unix.MOUNT_ATTR_NODEV|unix.MOUNT_ATTR_NOEXEC|unix.MOUNT_ATTR_NOSUID)
	if err != nil {
		return true
	}
	defer unix.Close(proc)
	file, err := unix.Openat(proc, "sys/net/ipv4/ip_unprivileged_port_start", unix.O_WRONLY|unix.O_CLOEXEC, 0)
	if err == nil {
		_ = unix.Close(file) // nothing was written
	}
	return !errors.Is(err, fs.ErrPermission)
}
