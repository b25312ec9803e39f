package podprobe

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"skein.dev/skein/api/status"
	"skein.dev/skein/internal/host/podprobe/verdict"
	"skein.dev/skein/network/nstest"
)

// inOwnNetwork runs the test again in a process with a new network namespace, since the probe works
// in that of its process. It reports whether this is that process.
func inOwnNetwork(t *testing.T) bool {
	t.Helper()
	if os.Getenv("PODPROBE_TEST") == t.Name() {
		return true
	}
	if _, err := exec.LookPath("nft"); err != nil || os.Geteuid() != 0 {
		t.Skip("this test needs root and nft")
	}
	t.Parallel()
	cmd := exec.CommandContext(t.Context(), "/proc/self/exe", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), "PODPROBE_TEST="+t.Name())
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNET}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
	return false
}

func runScript(t *testing.T, script string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

const forward = "echo 1 >/proc/sys/net/ipv4/ip_forward; echo 1 >/proc/sys/net/ipv6/conf/all/forwarding; "

// joinOtherMachine makes the test's namespace machine a of threeMachines, with both address families
// and a direct route to machine b. It returns a's facts, and the command that runs another on b.
func joinOtherMachine(t *testing.T) (f facts, onOther string) {
	t.Helper()
	other := nstest.New(t)
	onOther = "nsenter --net=" + other.Path + " "
	runScript(t, forward+`ip link set lo up; ip addr add 10.96.0.10/32 dev lo
		echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad
		ip link add eth0 up type veth peer eth0 netns `+other.Path+`
		ip addr add 192.0.2.1/24 dev eth0; ip addr add 2001:db8::1/64 dev eth0
		`+onOther+`sh -ec '`+forward+`ip link set eth0 up; ip addr add 192.0.2.2/24 dev eth0; ip addr add 2001:db8::2/64 dev eth0
			ip route add unreachable 10.244.1.0/24; ip route add unreachable fd00:0:0:1::/64
			echo 0 >/proc/sys/net/ipv6/icmp/ratelimit
			ip route add 10.244.0.0/24 via 192.0.2.1; ip route add fd00::/64 via 2001:db8::1'
		ip route add 10.244.1.0/24 via 192.0.2.2; ip route add fd00:0:0:1::/64 via 2001:db8::2`)
	for _, address := range []string{"192.0.2.2:6443", "[2001:db8::2]:6443", "0.0.0.0:6444"} {
		other.Do(t, func() error {
			l, err := net.Listen("tcp", address)
			if err == nil {
				t.Cleanup(func() { _ = l.Close() })
			}
			return err
		})
	}
	echo, err := net.ListenPacket("udp", "10.96.0.10:53")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = echo.Close() })
	go func() {
		for buf := make([]byte, 512); ; {
			n, from, err := echo.ReadFrom(buf)
			if err != nil {
				return
			}
			_, _ = echo.WriteTo(buf[:n], from)
		}
	}()
	f = threeMachines()
	f.peers, f.isOwn = f.peers[:2], isOwnAddress
	f.service.Spec.ClusterIP, f.service.Spec.Ports[0].Port = "192.0.2.2", 6443
	f.PodCIDRs = append(f.PodCIDRs, netip.MustParsePrefix("fd00::/64"))
	f.ClusterCIDRs = append(f.ClusterCIDRs, netip.MustParsePrefix("fd00::/56"))
	f.peers[1].PodCIDRs = append(f.peers[1].PodCIDRs, netip.MustParsePrefix("fd00:0:0:1::/64"))
	f.peers[1].Addresses = append(f.peers[1].Addresses, netip.MustParseAddr("2001:db8::2"))
	return f, onOther
}

// probeOnce returns a letter for the outcome of each of the steps: Passed, Unknown, Suspect or Failed.
func probeOnce(t *testing.T, f facts) (outcomes string) {
	t.Helper()
	pl := makePlan(f)
	pods, err := openPods(pl)
	if err != nil {
		t.Fatal(err)
	}
	defer pods.close()
	for _, r := range pl.askSteps(t.Context(), pods.client, verdict.Steps()...) {
		outcomes += string("PUSF"[r.Outcome])
	}
	return outcomes
}

// expectOutcomes allows for some rounds that prove nothing, as a busy machine has them.
func expectOutcomes(t *testing.T, f facts, want string) {
	t.Helper()
	got := ""
	for range 5 {
		if got = probeOnce(t, f); got == want {
			return
		}
	}
	t.Errorf("the steps %v have the outcomes %s, want %s", verdict.Steps(), got, want)
}

func dropIn(hook, match string) string {
	return fmt.Sprintf("nft 'table inet other { chain c { type filter hook %s priority 0; %s drop; }; }'", hook, match)
}

func TestEachFaultFailsItsOwnSteps(t *testing.T) {
	const undo = "nft delete table inet other"
	for name, c := range map[string]struct{ here, there, want string }{
		"none":                      {want: "PPPPP"},
		"input from pods":           {here: dropIn("input", `iifname "skp*" udp dport 53`), want: "FPPPP"},
		"forwarding":                {here: dropIn("forward", ""), want: "PFFFF"},
		"forwarding of IPv6":        {here: dropIn("forward", "meta nfproto ipv6"), want: "PFPFF"},
		"the way out":               {here: dropIn("postrouting", "oifname eth0 ip saddr 10.244.0.0/16"), want: "PPFFF"},
		"a refusal of this machine": {here: "ip route replace unreachable 10.244.1.0/24", want: "PPPPF"},
		"a partition":               {there: dropIn("prerouting", ""), want: "PPUUU"},
		"forwarding elsewhere":      {there: dropIn("forward", ""), want: "PPPPP"},
		"ICMP filtered elsewhere":   {there: "sh -ec \"ip addr add 10.244.1.1/32 dev lo; " + dropIn("output", "icmp type destination-unreachable") + `"`, want: "PPPPP"},
	} {
		t.Run(strings.ReplaceAll(name, " ", "_"), func(t *testing.T) {
			if !inOwnNetwork(t) {
				return
			}
			f, onOther := joinOtherMachine(t)
			if runScript(t, c.here); c.there != "" {
				runScript(t, onOther+c.there)
			}
			expectOutcomes(t, f, c.want)
			if strings.HasPrefix(c.here, "nft") {
				runScript(t, undo)
				expectOutcomes(t, f, "PPPPP")
			}
			if left := runScript(t, "ip -o link; ip route; ip -6 route"); strings.Contains(left, "skp") {
				t.Errorf("the probe has left something behind:\n%s", left)
			}
		})
	}
}

// drainChanges reports whether any of the messages that wait on a socket matters.
func drainChanges(t *testing.T, c *netlink.Conn, matters func(netlink.Message) bool) (changed bool) {
	t.Helper()
	for {
		if err := c.SetReadDeadline(time.Now().Add(100 * time.Millisecond)); err != nil {
			t.Fatal(err)
		}
		messages, err := c.Receive()
		if err != nil {
			return changed
		}
		for _, m := range messages {
			changed = matters(m) || changed
		}
	}
}

func TestPodsAreNoChangeOfTheHost(t *testing.T) {
	if !inOwnNetwork(t) {
		return
	}
	runScript(t, forward+"ip link set lo up")
	routing, err := subscribeToRouting()
	if err != nil {
		t.Fatal(err)
	}
	filters, err := subscribeGroups(unix.NETLINK_NETFILTER, unix.NFNLGRP_NFTABLES)
	if err != nil {
		t.Fatal(err)
	}
	f := threeMachines()
	f.peers, f.DNS, f.service = nil, nil, nil
	f.PodCIDRs, f.ClusterCIDRs = append(f.PodCIDRs, netip.MustParsePrefix("fd00::/64")), append(f.ClusterCIDRs, netip.MustParsePrefix("fd00::/56"))
	probeOnce(t, f)
	runScript(t, "nft 'table ip skein { set endpoints { type ipv4_addr; elements = { 10.244.0.2 }; }; }'")
	if drainChanges(t, routing, hostLinks{1: true}.isChangedBy) || drainChanges(t, filters, changesForeignRules) {
		t.Error("pods and their endpoints count as a change, so each round would cause the next")
	}
}

func TestChangesOfTheHostAreNoticed(t *testing.T) {
	if !inOwnNetwork(t) {
		return
	}
	runScript(t, "ip link set lo up; echo 0 >/proc/sys/net/ipv4/ip_forward")
	for _, change := range []string{
		"ip link add vpn type veth peer vpn-peer", "ip addr add 192.0.2.1/32 dev lo", "ip route add blackhole 192.0.2.64/26", "ip rule add fwmark 1 table 7",
		"echo 1 >/proc/sys/net/ipv4/ip_forward", dropIn("forward", ""),
	} {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		watch, err := openWatch()
		if err != nil {
			t.Fatal(err)
		}
		runScript(t, change)
		if err := watch.watchChanges(ctx, cancel); err != nil || ctx.Err() != context.Canceled {
			t.Errorf("%s was not noticed: %v", change, err)
		}
		cancel()
	}
}

func TestAReasonTellsItsVerdict(t *testing.T) {
	for _, step := range verdict.Steps() {
		for _, atFault := range []bool{true, false} {
			reason := verdict.Verdict{Step: step, AtFault: atFault}.Reason()
			if gotStep, gotFault := status.ParseProbeReason(reason); gotStep != step || gotFault != atFault {
				t.Errorf("%s is read as %s, %t", reason, gotStep, gotFault)
			}
		}
	}
}
