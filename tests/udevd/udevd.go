// Package udevd runs this machine's systemd-udevd, with its default link policy, for the network
// namespace of a test.
//
// Its invariant: that udevd has no rules but those for network links, and its own /run and /dev, so it
// changes nothing outside of the namespace.
package udevd

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"testing"
)

const program = "/lib/systemd/systemd-udevd"

// script starts udevd, and for each name of a link that it reads waits until udevd is done with that link.
// udevd derives MAC addresses from the machine's ID, and needs a writable /sys that shows the namespace.
const script = `
mount -t sysfs sysfs /sys
mount -t tmpfs tmpfs /run
rule=$(cat /lib/udev/rules.d/80-net-setup-link.rules)
for dir in /dev /lib/udev/rules.d /etc/udev/rules.d; do [ ! -d $dir ] || mount -t tmpfs tmpfs $dir; done
mknod /dev/null c 1 3
echo "$rule" >/lib/udev/rules.d/80-net-setup-link.rules
echo 0123456789abcdef0123456789abcdef >/run/id
mount --bind /run/id /etc/machine-id
` + program + ` >&2 &
trap "kill $!" EXIT
await() { for i in $(seq 600); do "$@" 2>/dev/null && return; sleep .1; done; false; }
await udevadm control --ping
echo ready
while read -r link; do
	await test -e /run/udev/data/n$(cat /sys/class/net/$link/ifindex)
	echo done
done`

// Daemon is a udevd that runs until its test ends.
type Daemon struct {
	links   *os.File
	answers *bufio.Reader
}

// Start starts udevd by way of enter, a command that runs its arguments in the network namespace.
// It skips the test on a machine without udev, unless that is CI.
func Start(tb testing.TB, enter ...string) *Daemon {
	tb.Helper()
	if _, err := os.Stat(program); err != nil && os.Getenv("CI") == "" {
		tb.Skip("it needs udev, which `make deps` installs")
	}
	read, write, err := os.Pipe()
	if err != nil {
		tb.Fatal(err)
	}
	defer read.Close()
	args := slices.Concat(enter, []string{"unshare", "--mount", "sh", "-ec", script})
	cmd := exec.Command(args[0], args[1:]...) //nolint:noctx // the end of its input ends it, and udevd with it
	cmd.Stdin, cmd.Stderr = read, tb.Output()
	out, err := cmd.StdoutPipe()
	if err != nil {
		tb.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		_ = write.Close()
		_ = cmd.Wait()
	})
	d := &Daemon{links: write, answers: bufio.NewReader(out)}
	if _, err := d.answers.ReadString('\n'); err != nil {
		tb.Fatalf("start udevd: %v", err)
	}
	return d
}

// AwaitLink returns when udevd has applied its policy to the link.
func (d *Daemon) AwaitLink(tb testing.TB, name string) {
	tb.Helper()
	_, _ = fmt.Fprintln(d.links, name) // a failure shows in the answer
	if _, err := d.answers.ReadString('\n'); err != nil {
		tb.Fatalf("udevd has not handled %s: %v", name, err)
	}
}
