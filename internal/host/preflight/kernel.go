package preflight

import (
	"errors"
	"fmt"
	"strings"

	"golang.org/x/sys/unix"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/kubelet/cgroup"
	"skein.dev/skein/network"
)

// checkKernel fails with one clear error if the kernel lacks what a peer
// cannot do without.
func checkKernel(proxy network.ProxyMode) error {
	return errors.Join(checkOverlay(), network.Check(proxy), checkCgroups())
}

// CheckTunnel fails if there is no such --overlay, or the kernel lacks its tunnel.
func CheckTunnel(overlay string) error {
	if mode, err := network.ParseOverlay(overlay); mode != network.OverlayWireGuard {
		return err // every peer has VXLAN
	}
	return network.CheckWireGuard()
}

// checkOverlay asks for the file system, which loads its module if it can.
func checkOverlay() error {
	fd, err := unix.Fsopen("overlay", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return hint.Add(fmt.Errorf("the kernel has no overlay file system, which images need: %w", err), "load it with `modprobe overlay`")
	}
	return unix.Close(fd)
}

func checkCgroups() error {
	tree, err := cgroup.Open("/")
	if err != nil {
		return hint.Add(err, "mount cgroup2 at /sys/fs/cgroup")
	}
	if lacks := tree.Lacks("cpu", "memory", "pids"); len(lacks) > 0 {
		return hint.Add(
			fmt.Errorf("no mounted cgroup hierarchy offers %s, which pod limits need", strings.Join(lacks, ", ")),
			"mount them, or boot with `cgroup_enable=memory`; on a Raspberry Pi, append that to the line in /boot/firmware/cmdline.txt",
		)
	}
	return nil
}
