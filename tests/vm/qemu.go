//go:build linux

package vm

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"
)

// KernelArguments are about the emulator. On a busy machine the kernel would find that its timer and its
// clock do not work, and code is translated again for each address that it is loaded at.
const KernelArguments = "quiet mitigations=off random.trust_cpu=on no_timer_check tsc=reliable norandmaps init_on_alloc=0 nowatchdog"

// describeQEMU returns the command that is the machine.
func (m *Machine) describeQEMU() []string {
	// Plain processors: their vector instructions would be slower in software than the code that they replace.
	command, console := "qemu-system-x86_64 -M pc -cpu Nehalem", "ttyS0"
	if m.System.arch() == "arm64" {
		command, console = "qemu-system-aarch64 -M virt -cpu cortex-a57", "ttyAMA0"
	}
	disk := "cache=unsafe,file=" + m.path("disk.img")
	if m.VolatileCache {
		disk = "cache=writeback,file=nbd+unix:///?socket=" + m.path("disk.sock")
	}
	args := append(strings.Fields(command),
		"-accel", "tcg", "-smp", "1", "-m", fmt.Sprint(cmp.Or(m.Memory, 2048)), "-nodefaults", "-display", "none", "-no-reboot",
		"-chardev", "file,id=console,append=on,path="+m.path("console.log"), "-serial", "chardev:console",
		"-drive", "if=none,id=disk,format=raw,"+disk, "-device", "virtio-blk-pci,drive=disk", "-device", "virtio-rng-pci",
		"-netdev", "tap,id=lan,script=no,downscript=no,ifname="+m.tap, "-device", "virtio-net-pci,netdev=lan,romfile=,mac="+m.mac,
		"-kernel", filepath.Join(m.system, "vmlinuz"), "-initrd", filepath.Join(m.system, "initrd.img"),
		"-append", fmt.Sprintf("root=/dev/vda ro console=%s %s %s", console, KernelArguments, m.Kernel))
	if m.SharedClock {
		return append([]string{Shell(m.tb, "realpath tests/vm/slowclock.sh"), fmt.Sprint(m.network.epoch.Unix())}, args...)
	}
	return append(args, "-icount", "shift=0")
}

// describeCache returns the command that is a disk with a volatile cache. nbdkit writes a block to the
// image only when the guest flushes, so what was not flushed goes with the process.
func (m *Machine) describeCache() []string {
	return []string{
		"env", "TMPDIR=" + m.dir, "nbdkit", "--foreground", "--unix", m.path("disk.sock"), "--filter=cache",
		"file", m.path("disk.img"), "cache=writeback",
	}
}
