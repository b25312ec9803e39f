package firewall_test

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"skein.dev/skein/internal/host/firewall"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/nft"
	"skein.dev/skein/network/ns"
	"skein.dev/skein/network/nstest"
)

// handWritten drops all that it does not know, even replies, in all three hooks.
const handWritten = `nft 'table inet wall {
	chain input { type filter hook input priority 0; policy drop; iif lo accept; meta l4proto ipv6-icmp accept; }
	chain forward { type filter hook forward priority 0; jump rest; }
	chain rest { ip saddr 203.0.113.1 accept; log; reject; }
	chain output { type filter hook output priority 0; policy drop; oif lo accept; meta l4proto ipv6-icmp accept; }
}'`

// machine has a pod, and on its link another member and a stranger.
type machine struct {
	host, pod, member, stranger *nstest.NS
	cfg                         firewall.Config
	acceptsDNAT                 bool // its firewall accepts every translated connection
}

func newMachine(t *testing.T) *machine {
	t.Helper()
	m := &machine{host: nstest.New(t), pod: nstest.New(t), member: nstest.New(t), stranger: nstest.New(t)}
	wire := nstest.New(t)
	wire.Bridge(t, "switch")
	wire.Address(t, "switch", "")
	for i, n := range []*nstest.NS{m.host, m.member, m.stranger} {
		port := fmt.Sprint("port", i)
		n.Join(t, "eth0", fmt.Sprintf("192.168.7.%d/24", i+1), wire, port, "")
		n.Address(t, "eth0", fmt.Sprintf("fd00:7::%d/64", i+1))
		wire.Plug(t, port, "switch")
	}
	m.host.Join(t, "skp1", "10.244.1.1/24", m.pod, "eth0", "10.244.1.2/24")
	m.host.Address(t, "lo", "10.96.0.10/32")
	m.host.Forward(t)
	m.host.Route(t, "10.244.2.0/24", "192.168.7.2")
	m.pod.Route(t, "default", "10.244.1.1")
	m.member.Address(t, "lo", "10.244.2.2/32")
	m.member.Route(t, "default", "192.168.7.1")
	m.stranger.Route(t, "default", "192.168.7.1")
	m.cfg = firewall.Config{
		Addresses: addrs("192.168.7.1"), DNS: addrs("10.96.0.10"), Ports: []lb.Port{{Protocol: lb.TCP, Number: 6443}}, NetNS: m.host.Path,
		Pods: []netip.Prefix{netip.MustParsePrefix("10.244.0.0/16")}, Services: []netip.Prefix{netip.MustParsePrefix("10.96.0.0/16")},
		Cluster: func() firewall.Cluster {
			return firewall.Cluster{Members: addrs("192.168.7.2", "fd00:7::2"), Public: []lb.Port{{Protocol: lb.TCP, Number: 80}}}
		},
	}
	serve(t, m.host, ":53", ":80", ":5432", ":6443", ":9100")
	serve(t, m.pod, ":8080")
	serve(t, m.member, ":6443", ":8080")
	return m
}

func addrs(all ...string) (out []netip.Addr) {
	for _, a := range all {
		out = append(out, netip.MustParseAddr(a))
	}
	return out
}

// serve listens; the kernel completes the handshakes by itself.
func serve(t *testing.T, in *nstest.NS, at ...string) {
	t.Helper()
	for _, address := range at {
		in.Do(t, func() error {
			l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", address)
			if err == nil {
				t.Cleanup(func() { _ = l.Close() })
			}
			return err
		})
	}
}

// shell runs a script on the host. It skips the test if the script's first program is missing.
func (m *machine) shell(t *testing.T, script string) string {
	t.Helper()
	if _, err := exec.LookPath(strings.Fields(script)[0]); err != nil {
		t.Skip(err)
	}
	var out []byte
	m.host.Do(t, func() (err error) {
		if out, err = exec.CommandContext(t.Context(), "sh", "-ec", script).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", script, err, out)
		}
		return nil
	})
	return string(out)
}

// writeServices returns a Keeper that knows the Services which it has written with the real proxy.
func (m *machine) writeServices(t *testing.T) *firewall.Keeper {
	t.Helper()
	service := func(front, backend string) lb.Service {
		at := netip.MustParseAddrPort(front)
		return lb.Service{Front: lb.Front{Addr: at.Addr(), Protocol: lb.TCP, Port: at.Port()}, Backends: []netip.AddrPort{netip.MustParseAddrPort(backend)}}
	}
	change := lb.Change{Set: []lb.Service{
		service("10.96.0.7:80", "10.244.2.2:8080"), service("10.96.0.8:80", "192.168.7.1:9100"), service("10.96.0.9:80", "10.244.1.2:8080"),
		service("0.0.0.0:30080", "10.244.1.2:8080"), service("192.0.2.70:81", "10.244.1.2:8080"),
		service("192.0.2.10:6443", "192.168.7.1:6443"), service("192.0.2.70:6443", "10.244.1.2:8080"),
	}}
	table, err := nft.New(nft.Config{NetNS: m.host.Path})
	if err == nil {
		err = table.Apply(t.Context(), change)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = table.Clean(context.WithoutCancel(t.Context())) })
	k := firewall.New(m.cfg)
	k.Observe(change, nil)
	return k
}

func connect(ctx context.Context, from *nstest.NS, source, to string, limit time.Duration) error {
	return ns.Do(from.Path, func() error {
		c, err := (&net.Dialer{Timeout: limit, LocalAddr: &net.TCPAddr{IP: net.ParseIP(source)}}).DialContext(ctx, "tcp", to)
		if err != nil {
			return err
		}
		return c.Close()
	})
}

// wantOpenForCluster checks what must pass every firewall, and what must not.
func (m *machine) wantOpenForCluster(t *testing.T) {
	t.Helper()
	var all sync.WaitGroup
	for _, c := range []struct {
		what       string
		from       *nstest.NS
		source, to string
		passes     bool
	}{
		{"a pod asks the cluster DNS", m.pod, "", "10.96.0.10:53", true},
		{"a pod reaches a Service", m.pod, "", "10.96.0.7:80", true},
		{"a pod reaches a Service on the machine's network", m.pod, "", "10.96.0.8:80", true},
		{"a pod reaches Skein's port", m.pod, "", "192.168.7.1:6443", true},
		{"a pod reaches another machine", m.pod, "", "192.168.7.2:8080", true},
		{"the machine reaches a pod", m.host, "", "10.244.1.2:8080", true},
		{"the machine reaches a member", m.host, "", "192.168.7.2:6443", true},
		{"a member reaches Skein's port", m.member, "", "192.168.7.1:6443", true},
		{"a member reaches it by IPv6", m.member, "", "[fd00:7::1]:6443", true},
		{"a member reaches a Service's backend", m.member, "", "192.168.7.1:9100", true},
		{"a member reaches a pod", m.member, "", "10.244.1.2:8080", true},
		{"a member's pod reaches a pod", m.member, "10.244.2.2", "10.244.1.2:8080", true},
		{"a stranger reaches an Ingress", m.stranger, "", "192.168.7.1:80", true},
		{"a stranger reaches a node port", m.stranger, "", "192.168.7.1:30080", true},
		{"a stranger reaches a load balancer", m.stranger, "", "192.0.2.70:81", true},
		{"a stranger reaches a load balancer with the API's port", m.stranger, "", "192.0.2.70:6443", true},
		{"a member reaches the API's virtual address", m.member, "", "192.0.2.10:6443", true},
		{"a stranger reaches the API's virtual address", m.stranger, "", "192.0.2.10:6443", m.acceptsDNAT},
		{"a pod reaches another program", m.pod, "", "192.168.7.1:5432", false},
		{"a member reaches another program", m.member, "", "192.168.7.1:5432", false},
		{"a pod's address from the wire opens Skein's port", m.member, "10.244.2.2", "192.168.7.1:6443", false},
		{"a pod's address from the wire opens another program", m.member, "10.244.2.2", "192.168.7.1:5432", false},
		{"a stranger reaches Skein's port", m.stranger, "", "192.168.7.1:6443", false},
		{"a stranger reaches it by IPv6", m.stranger, "", "[fd00:7::1]:6443", false},
		{"a stranger reaches a Service's backend", m.stranger, "", "192.168.7.1:9100", false},
		{"a stranger asks the cluster DNS", m.stranger, "", "10.96.0.10:53", false},
		{"a stranger reaches a pod", m.stranger, "", "10.244.1.2:8080", false},
		{"a stranger reaches a cluster address", m.stranger, "", "10.96.0.9:80", false},
	} {
		all.Go(func() {
			limit := 300 * time.Millisecond
			if c.passes {
				limit = 20 * time.Second
			}
			if err := connect(t.Context(), c.from, c.source, c.to, limit); (err == nil) != c.passes {
				t.Errorf("%s: got error %v, want passes=%t", c.what, err, c.passes)
			}
		})
	}
	all.Wait()
}

func mustSync(t *testing.T, k *firewall.Keeper, name string) firewall.Firewall {
	t.Helper()
	s := k.Sync(t.Context())
	if s.Err != nil || s.Firewall.Name != name {
		t.Fatalf("got %+v, want %q without an error", s, name)
	}
	return s.Firewall
}

func TestOnlyTheClusterPassesAFirewallAndCleanLeavesItAsItWas(t *testing.T) {
	const rules = `for p in iptables-X ip6tables-X; do $p -P FORWARD DROP; $p -A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT; ` +
		`$p -A INPUT -p 58 -j ACCEPT; $p -A INPUT -m comment --comment "the rest" -j REJECT; done`
	iptables := func(variant string) string {
		return strings.ReplaceAll("iptables-X --version; "+rules, "X", variant)
	}
	for _, c := range []struct{ name, start, list string }{
		{"nftables", handWritten, "nft list table inet wall"},
		{"iptables", iptables("nft"), "iptables-nft -S; ip6tables-nft -S"},
		{"iptables-legacy", iptables("legacy"), "iptables-legacy -S; ip6tables-legacy -S"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			m := newMachine(t)
			k := m.writeServices(t)
			m.shell(t, c.start)
			before := m.shell(t, c.list)
			if connect(t.Context(), m.pod, "", "10.96.0.7:80", 300*time.Millisecond) == nil {
				t.Fatal("the firewall drops nothing")
			}
			found := mustSync(t, k, c.name)
			opened := m.shell(t, c.list)
			m.shell(t, "nft list table ip skein-firewall; nft list table ip6 skein-firewall")
			m.wantOpenForCluster(t)
			mustSync(t, m.writeServices(t), c.name)
			if again := m.shell(t, c.list); strings.Count(again, "skein") != strings.Count(opened, "skein") {
				t.Errorf("a second daemon has changed\n%s\nto\n%s", opened, again)
			}
			if err := k.Clean(t.Context()); err != nil {
				t.Fatal(err)
			}
			if after := m.shell(t, c.list); after != before || strings.Contains(m.shell(t, "nft list tables"), "skein-firewall") {
				t.Errorf("Clean has left the table of marks, or\n%s\nin place of\n%s", after, before)
			}
			m.shell(t, found.AllowCommand(netip.MustParsePrefix("192.168.7.0/24"), m.cfg.Ports...)+"; nft insert rule inet wall output accept 2>/dev/null || true")
			if err := connect(t.Context(), m.stranger, "", "192.168.7.1:6443", 20*time.Second); err != nil {
				t.Errorf("the advice has not opened the port: %v", err)
			}
		})
	}
}

func TestAFirewallThatStartsOrReloadsLaterIsOpened(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	k := m.writeServices(t)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() {
		if err := k.Run(ctx); err != nil {
			t.Error(err)
		}
	})
	for _, script := range []string{handWritten, "nft flush ruleset; " + handWritten, "nft delete table ip skein-firewall"} {
		m.shell(t, script)
		if err := connect(ctx, m.pod, "", "10.96.0.10:53", time.Minute); err != nil {
			t.Fatalf("after %s: %v", script, err)
		}
	}
}

func TestNothingIsWrittenWithoutAFirewallOrAgainstTheSetting(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.shell(t, "nft 'table inet bans { chain input { type filter hook input priority 0; ip saddr 203.0.113.1 drop; }; }'")
	mustSync(t, firewall.New(m.cfg), "")
	if got := m.shell(t, "nft list ruleset"); strings.Contains(got, "skein") {
		t.Errorf("a chain that accepts by default has got rules:\n%s", got)
	}
	m.shell(t, handWritten)
	mustSync(t, firewall.New(m.cfg), "nftables")
	m.cfg.Disabled = true
	mustSync(t, firewall.New(m.cfg), "nftables")
	if got := m.shell(t, "nft list ruleset"); strings.Contains(got, "skein") {
		t.Errorf("rules are left although the management is off:\n%s", got)
	}
}

func TestANewDaemonClosesNothingUntilItKnowsTheServices(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.shell(t, handWritten)
	mustSync(t, m.writeServices(t), "nftables")
	next := firewall.New(m.cfg)
	mustSync(t, next, "nftables")
	if err := connect(t.Context(), m.stranger, "", "192.168.7.1:30080", 20*time.Second); err != nil {
		t.Errorf("the node port was closed early: %v", err)
	}
	next.Observe(lb.Change{}, nil)
	mustSync(t, next, "nftables")
	if connect(t.Context(), m.stranger, "", "192.168.7.1:30080", 300*time.Millisecond) == nil {
		t.Error("a node port that no Service has is still open")
	}
}

// A connection for IPVS is delivered to the machine although that does not have its address. A
// transparent socket stands in for IPVS, which not every kernel has.
func TestAConnectionForIPVSPassesTheInputChain(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.shell(t, handWritten)
	m.deliverLikeIPVS(t)
	mustSync(t, firewall.New(m.cfg), "nftables")
	m.wantIPVSReached(t)
}

func (m *machine) deliverLikeIPVS(t *testing.T) {
	t.Helper()
	m.shell(t, `nft 'table ip stand-in { chain in { type filter hook prerouting priority -100;
		ip daddr 10.96.0.99 ct mark set ct mark | 0x8000 meta mark set 0x8000; }; }'
		ip rule add fwmark 0x8000/0x8000 table 831; ip route add local default dev lo table 831`)
	m.host.Do(t, func() error {
		lc := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) (err error) {
			_ = c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_TRANSPARENT, 1) })
			return err
		}}
		l, err := lc.Listen(t.Context(), "tcp4", "10.96.0.99:99")
		if err == nil {
			t.Cleanup(func() { _ = l.Close() })
		}
		return err
	})
}

func (m *machine) wantIPVSReached(t *testing.T) {
	t.Helper()
	if err := connect(t.Context(), m.pod, "", "10.96.0.99:99", 20*time.Second); err != nil {
		t.Errorf("a pod does not reach IPVS: %v", err)
	}
	if connect(t.Context(), m.stranger, "", "10.96.0.99:99", 300*time.Millisecond) == nil {
		t.Error("a stranger reaches a cluster address of IPVS")
	}
}
