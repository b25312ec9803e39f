package firewall_test

import (
	"net"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"skein.dev/skein/internal/host/firewall"
	"skein.dev/skein/network"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/nstest"
)

func wantConnection(t *testing.T, from *nstest.NS, source, to string, passes bool) {
	t.Helper()
	limit := 300 * time.Millisecond
	if passes {
		limit = 20 * time.Second
	}
	if err := connect(t.Context(), from, source, to, limit); (err == nil) != passes {
		t.Errorf("from %q to %s: got error %v, want passes=%t", source, to, err, passes)
	}
}

// addUplink gives the machine a second interface with the default route, and returns its other end.
// As on Debian and Ubuntu, the kernel takes any source there that it has some route to.
func (m *machine) addUplink(t *testing.T) *nstest.NS {
	t.Helper()
	outside := nstest.New(t)
	m.host.Join(t, "wan0", "203.0.113.10/24", outside, "eth0", "203.0.113.11/24")
	m.host.Route(t, "default", "203.0.113.11")
	outside.Route(t, "default", "203.0.113.10")
	m.shell(t, "sh -c 'echo 2 >/proc/sys/net/ipv4/conf/wan0/rp_filter'")
	return outside
}

func TestBansThatWereThereFirstStillHold(t *testing.T) {
	const iptables = `iptables-X -N f2b-web; iptables-X -A f2b-web -s 192.168.7.3 -j REJECT; iptables-X -P INPUT DROP
		iptables-X -A INPUT -p tcp -j f2b-web; iptables-X -A INPUT -s 10.0.0.0/8 -j DROP
		iptables-X -N DOCKER-USER; iptables-X -A DOCKER-USER -s 192.168.7.3 -j DROP; iptables-X -P FORWARD DROP
		iptables-X -N LIBVIRT_FWX; iptables-X -A FORWARD -j LIBVIRT_FWX; iptables-X -A FORWARD -j DOCKER-USER`
	for name, rules := range map[string]string{
		"iptables":        strings.ReplaceAll(iptables, "-X", "-nft"),
		"iptables-legacy": strings.ReplaceAll(iptables, "-X", "-legacy"),
		"nftables": `nft 'table ip wall {
			chain f2b-web { ip saddr 192.168.7.3 reject; }
			chain DOCKER-USER { ip saddr 192.168.7.3 drop; }
			chain rest { drop; }
			chain input { type filter hook input priority 0; policy drop; meta l4proto tcp jump f2b-web; ip saddr 10.0.0.0/8 drop; }
			chain forward { type filter hook forward priority 0; jump DOCKER-USER; jump rest; jump f2b-web; }
		}'`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newMachine(t)
			m.shell(t, rules)
			mustSync(t, m.writeServices(t), name)
			for _, to := range []string{"192.168.7.1:80", "192.168.7.1:30080"} {
				wantConnection(t, m.member, "", to, true)
				wantConnection(t, m.stranger, "", to, false)
			}
			wantConnection(t, m.pod, "", "10.96.0.10:53", true)
		})
	}
}

func TestAMembersAddressOpensTheTunnelOnlyOnItsOwnInterface(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	outside := m.addUplink(t)
	outside.Address(t, "lo", "192.168.7.2/32")
	m.shell(t, handWritten)
	m.cfg.Ports = append(m.cfg.Ports, lb.Port{Protocol: lb.UDP, Number: network.VXLANPort})
	mustSync(t, firewall.New(m.cfg), "nftables")
	var tunnel *net.UDPConn
	m.host.Do(t, func() (err error) {
		tunnel, err = net.ListenUDP("udp4", &net.UDPAddr{Port: network.VXLANPort})
		return err
	})
	defer func() { _ = tunnel.Close() }()
	arrives := func(from *nstest.NS, to string, within time.Duration) bool {
		from.Do(t, func() error {
			c, err := net.DialUDP("udp4", &net.UDPAddr{IP: net.ParseIP("192.168.7.2")}, &net.UDPAddr{IP: net.ParseIP(to), Port: network.VXLANPort})
			if err != nil {
				return err
			}
			defer func() { _ = c.Close() }()
			_, err = c.Write([]byte("frame"))
			return err
		})
		_ = tunnel.SetReadDeadline(time.Now().Add(within))
		_, err := tunnel.Read(make([]byte, 16))
		return err == nil
	}
	if !arrives(m.member, "192.168.7.1", 20*time.Second) {
		t.Error("a member does not reach the tunnel")
	}
	if arrives(outside, "203.0.113.10", 300*time.Millisecond) {
		t.Error("a stranger on another interface reaches the tunnel with a member's address")
	}
}

func TestWithAnotherCNIAPodsAddressFromOutsideOpensNothing(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	outside, pod := m.addUplink(t), nstest.New(t)
	outside.Address(t, "lo", "10.244.9.9/32")
	m.host.Join(t, "cni0", "10.244.3.1/24", pod, "eth0", "10.244.3.2/24")
	pod.Route(t, "default", "10.244.3.1")
	serve(t, pod, ":8080")
	m.shell(t, handWritten)
	m.cfg.Cluster = func() firewall.Cluster { return firewall.Cluster{Members: addrs("192.168.7.2"), OtherCNI: true} }
	mustSync(t, firewall.New(m.cfg), "nftables")
	for _, to := range []string{"192.168.7.1:6443", "192.168.7.2:8080"} {
		wantConnection(t, pod, "", to, true)
		wantConnection(t, outside, "10.244.9.9", to, false)
	}
	wantConnection(t, m.member, "10.244.2.2", "192.168.7.1:6443", false)
	wantConnection(t, m.member, "10.244.2.2", "10.244.3.2:8080", true)
	wantConnection(t, m.member, "", "10.244.3.2:8080", true)
	wantConnection(t, m.stranger, "", "10.244.3.2:8080", false)
}

func TestASavedRulesetDoesNotBringBackEarlierMembers(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	members, saved := addrs("192.168.7.3"), filepath.Join(t.TempDir(), "nftables.conf")
	m.cfg.Cluster = func() firewall.Cluster { return firewall.Cluster{Members: members} }
	k := firewall.New(m.cfg)
	k.Observe(lb.Change{}, nil)
	m.shell(t, handWritten)
	mustSync(t, k, "nftables")
	m.shell(t, "nft list ruleset >"+saved)
	members = addrs("192.168.7.2")
	mustSync(t, k, "nftables")
	for _, keeper := range []*firewall.Keeper{k, firewall.New(m.cfg)} { // after a reload, and after a reboot
		m.shell(t, "nft flush ruleset; nft -f "+saved)
		mustSync(t, keeper, "nftables")
		wantConnection(t, m.member, "", "192.168.7.1:6443", true)
		wantConnection(t, m.stranger, "", "192.168.7.1:6443", false)
	}
	m.shell(t, "nft flush ruleset; "+handWritten)
	mustSync(t, k, "nftables")
	before := m.shell(t, "nft --handle list table ip skein-firewall")
	mustSync(t, k, "nftables")
	if m.shell(t, "nft --handle list table ip skein-firewall") != before {
		t.Error("tables that were up to date have been written again")
	}
}

// The proxy accepts such a Service, since the cluster does not know the address as a machine's, but
// leaves its connections to Skein's own listener.
func TestAnExternalAddressDoesNotOpenSkeinsPorts(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	outside := m.addUplink(t)
	m.shell(t, handWritten)
	m.cfg.Untranslated, m.cfg.Listens = true, true
	k := firewall.New(m.cfg)
	var change lb.Change
	for _, port := range []uint16{6443, 9100} {
		change.Set = append(change.Set, lb.Service{Front: lb.Front{Addr: netip.MustParseAddr("203.0.113.10"), Protocol: lb.TCP, Port: port}})
	}
	k.Observe(change, nil)
	mustSync(t, k, "nftables")
	wantConnection(t, outside, "", "203.0.113.10:9100", true)
	wantConnection(t, outside, "", "203.0.113.10:6443", false)
}
