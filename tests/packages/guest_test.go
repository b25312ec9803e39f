//go:build packages

package packages_test

import (
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"skein.dev/skein/tests/vm"
)

// The units of the guest: its network, and the script that is the administrator.
const (
	networkUnit = `[Unit]
Before=network-online.target
[Service]
Type=oneshot
ExecStart=sh -c 'ip link add eth0 up type dummy; ip addr add 198.18.0.11/24 dev eth0; ip route add default via 198.18.0.1'
`
	administratorUnit = `[Unit]
After=network-online.target
Wants=network-online.target
[Service]
Environment=HOME=/root
ExecStart=sh -c 'sh -ex /root/script || { journalctl -u skein; tail -n 30 /var/lib/skein/*.log; }; systemctl reboot'
StandardOutput=tty
TTYPath=/dev/ttyS0
`
)

// Here systemd is the machine's own, with cgroup v2, and the kernel loads its modules as they are needed.
func TestTheFirstPageWorksOnDebiansKernelAndSurvivesAReboot(t *testing.T) {
	if runtime.GOARCH != "amd64" {
		t.Skip("the guest is an amd64")
	}
	host(t, "provision/deps.sh vm")
	kernel, err := vm.FetchKernel(t.Context(), host(t, "echo $PWD/build/vm"))
	if err != nil {
		t.Fatal(err)
	}
	page, dir := readCommands(t, "start.md"), t.TempDir()
	last := len(page) - 1 // it takes all away
	const (
		await = "await() { for i in $(seq 120); do sh -c \"$1\" && return; sleep 2; done; false; }\n"
		holds = "await 'systemctl is-active skein'; await 'skein exec client -- wget -qO- http://hello'; grep -q 'TCP  0A600001:01BB' /proc/net/ip_vs\n" +
			"systemctl daemon-reload; grep -qx $((32<<20)) $(find /sys/fs/cgroup/skein -name memory.max); grep -qw cpu /sys/fs/cgroup/skein/cgroup.controllers\n"
	)
	script := await + "cd; if [ ! -e skein ]; then\n" + strings.Join(page[:last], "cd\n") + holds +
		"containers=$(" + listContainers + "); systemctl restart skein\n" + holds + "[ \"$containers\" = \"$(" + listContainers + ")\" ]\n" +
		"else\n" + holds + page[last] + "fi; echo the script is $((6*7))\n"
	root, disk := filepath.Join(dir, "root"), filepath.Join(dir, "disk")
	host(t, `cp -a %s %[2]s; cp -a %[3]s/../lib/modules %[2]s/lib/; cp %[4]s/*.airgap.tar %[2]s/root; cd %[2]s; chroot . depmod $(ls lib/modules)
		echo guest >etc/hostname; echo 127.0.0.1 localhost >etc/hosts; systemctl -q --root . mask serial-getty@ttyS0.service`,
		debian(t), root, filepath.Dir(kernel.Image), release(t, "HEAD"))
	for path, text := range map[string]string{"root/script": script, "etc/systemd/system/eth0.service": networkUnit, "etc/systemd/system/administrator.service": administratorUnit} {
		if err := os.WriteFile(filepath.Join(root, path), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	host(t, `systemctl -q --root %[1]s add-wants network-online.target eth0.service; systemctl -q --root %[1]s add-wants multi-user.target administrator.service
		mkfs.ext4 -q -d %[1]s %s 6G`, root, disk)
	for _, boot := range []string{"first", "second"} {
		ctx, cancel := context.WithTimeout(t.Context(), 25*time.Minute)
		var said strings.Builder
		cmd := exec.CommandContext(ctx, "qemu-system-x86_64", "-accel", "tcg", "-M", "q35", "-cpu", "max", "-m", "2048", "-icount", "shift=0",
			"-nographic", "-no-reboot", "-nodefaults", "-serial", "stdio", "-drive", "if=none,id=disk,format=raw,cache=unsafe,file="+disk, "-device", "nvme,drive=disk,serial=1",
			"-kernel", kernel.Image, "-append", vm.KernelArguments+" root=/dev/nvme0n1 rootwait rw init=/lib/systemd/systemd")
		cmd.Stdout = io.MultiWriter(t.Output(), &said)
		cmd.Stderr = cmd.Stdout
		err := cmd.Run()
		if cancel(); err != nil || !strings.Contains(said.String(), "the script is 42") {
			t.Fatalf("the %s boot: the script has not ended well: %v", boot, err)
		}
	}
}
