//go:build linux && vm

package vm_test

import (
	"bufio"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"skein.dev/skein/tests/vm"
)

const (
	// labPort leads to the API of a lab, on the loopback of its machine.
	labPort = "16443"
	// kubeconfigLine begins the line in which the guest hands over its kubeconfig, in base64.
	kubeconfigLine = "kubeconfig: "
)

// Three peers in one guest lead Services through IPVS while the command $SUITE, on this machine, tests
// them by $KUBECONFIG. `make conformance-ipvs` has upstream's suite do so.
func TestConformanceWithIPVS(t *testing.T) {
	if os.Getenv("SUITE") == "" {
		t.Skip("run: make conformance-ipvs")
	}
	g := newGuest(t)
	g.Memory, g.Within, g.Port, g.OwnTime = 6144, 170*time.Minute, findFreePort(t), true
	g.Modules = append(g.Modules, append(ipvsModules(), "virtio_pci", "virtio_net")...)
	g.Fill = func(r *vm.Tree) {
		r.File("bin/skein", program(t))
		r.Program("nft", "/")
		r.Images("images.tar", need(t, "build/conformance/images/images.tar"), "agnhost", "glibc-dns-testing", "nginx", "pause")
	}
	const onEachPeer = "for p in p1 p2 p3; do skein lab exec $p -- "
	g.Steps = []vm.Step{
		{Name: "network", Script: fmt.Sprintf("ip link set lo up; ip addr add %s dev eth0; ip link set eth0 up; "+
			"echo 1 >/proc/sys/net/ipv4/conf/eth0/route_localnet; "+
			"nft 'table ip lab { chain in { type nat hook prerouting priority 0; tcp dport %d dnat to 127.0.0.1:%s; }; }'", vm.Address, g.Port, labPort)},
		{Name: "up", Script: "skein lab up --peers 3 --set proxy-mode=ipvs,monitoring=false,logging=false,dashboard=false"},
		{Name: "images", Script: onEachPeer + "skein image import --here /images.tar; done; rm /images.tar"},
		{Name: "the suite runs", Script: "echo " + kubeconfigLine + "$(base64 -w 0 $(skein lab kubeconfig)); sh </dev/console || true"},
		{Name: "connections have passed IPVS", Script: onEachPeer + "awk 'NR == 3 { print $1 }' /proc/net/ip_vs_stats; done | grep -vx 0"},
		{Name: "what was said", Always: true, Script: "grep -E 'WARN|ERROR' /var/lib/skein-lab/*/skein.log | tail -n 60 | cut -c1-400"},
	}
	keyboard, keys, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer keyboard.Close()
	defer keys.Close()
	said, console := io.Pipe()
	var work sync.WaitGroup
	defer work.Wait()
	defer console.Close()
	g.Keyboard, g.Console = keyboard, console
	work.Go(func() {
		lines := bufio.NewScanner(said)
		for lines.Scan() {
			encoded, found := strings.CutPrefix(lines.Text(), kubeconfigLine)
			if !found {
				_, _ = fmt.Fprintln(t.Output(), lines.Text())
				continue
			}
			work.Go(func() {
				if err := runSuite(t, encoded, g.Port, keys); err != nil {
					t.Errorf("run the suite: %v", err)
				}
				_, _ = fmt.Fprintln(keys, "exit") // unless the guest has gone
			})
		}
	})
	boot(t, g)
}

// runSuite runs $SUITE with the guest's kubeconfig. What it writes to descriptor 3 is typed into a
// shell in the guest, which helps to look for the cause of a failure.
func runSuite(t *testing.T, encoded string, port int, keys *os.File) error {
	t.Helper()
	text, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil {
		return err
	}
	kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
	if err := os.WriteFile(kubeconfig, []byte(strings.ReplaceAll(string(text), ":"+labPort, fmt.Sprint(":", port))), 0o600); err != nil {
		return err
	}
	cmd := exec.CommandContext(t.Context(), "sh", "-c", os.Getenv("SUITE"))
	cmd.Dir, cmd.Env = root(t), append(os.Environ(), "KUBECONFIG="+kubeconfig)
	cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = t.Output(), t.Output(), []*os.File{keys}
	return cmd.Run()
}

func findFreePort(t *testing.T) int {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().(*net.TCPAddr).Port
}
