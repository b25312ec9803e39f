package network_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"skein.dev/skein/network"
	"skein.dev/skein/network/cni"
)

func (p *peer) newCNIConfig(t *testing.T) *network.CNIConfig {
	t.Helper()
	return &network.CNIConfig{Dir: filepath.Join(t.TempDir(), "net.d"), Ranges: p.PodCIDRs, DataDir: t.TempDir()}
}

func conflistPath(c *network.CNIConfig) string { return filepath.Join(c.Dir, "10-skein.conflist") }

// podsGetMTU waits until the runtime is told to give new pods this MTU.
func podsGetMTU(t *testing.T, c *network.CNIConfig, want int) {
	t.Helper()
	eventually(t, "the MTU of new pods", func() error {
		var list struct{ Plugins []cni.Conf }
		raw, err := os.ReadFile(conflistPath(c))
		if err = errors.Join(err, json.Unmarshal(raw, &list)); err == nil && list.Plugins[0].MTU != want {
			err = fmt.Errorf("it is %d, want %d", list.Plugins[0].MTU, want)
		}
		return err
	})
}

func (p *peer) listTables(t *testing.T) (out []string) {
	t.Helper()
	p.Do(t, func() error {
		c, err := nftables.New()
		if err != nil {
			return err
		}
		all, err := c.ListTables()
		for _, table := range all {
			out = append(out, table.Name)
		}
		return err
	})
	return out
}

func TestCNIConfigurationIsForRootOnly(t *testing.T) {
	a := newPeer(t, 1)
	c := a.newCNIConfig(t)
	a.start(t, network.Config{Peers: &network.Feed{}, CNI: c})
	podsGetMTU(t, c, 1430) // it has no link
	a.stop()
	if info, err := os.Stat(conflistPath(c)); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("got %v, %v; want mode 0600", info, err)
	}
	if err := network.RemoveCNIConfig(c.Dir); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(conflistPath(c)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("removed, and there all the same: %v", err)
	}
}

func TestRunFailsIfTheRuntimeCannotBeTold(t *testing.T) {
	a := newPeer(t, 1)
	c := a.newCNIConfig(t)
	c.Dir = "/dev/null/net.d"
	n, err := network.New(network.Config{Peer: a.Name, NetNS: a.Path, Peers: &network.Feed{}, CNI: c})
	if err != nil {
		t.Fatal(err)
	}
	if err := n.Run(t.Context()); err == nil {
		t.Error("the node would take pods that nobody connects")
	}
}

func TestAnotherNetworkHasThePodsAloneWhileItsConfigurationIsThere(t *testing.T) {
	_, all, feed := newLAN(t, families{true, true}, 2)
	a, b := all[0], all[1]
	c := a.newCNIConfig(t)
	a.start(t, network.Config{Peers: feed, Overlay: network.OverlayAlways, CNI: c, Local: []netip.Addr{addr("10.96.0.10")}})
	b.start(t, network.Config{Peers: feed, Overlay: network.OverlayAlways})
	speakThrough(t, a, b, network.VXLANLink)
	ours := a.listTables(t)

	foreign := filepath.Join(c.Dir, "10-flannel.conflist")
	if err := os.WriteFile(foreign, []byte("{}"), 0o600); err != nil {
		t.Fatal(err)
	}
	eventually(t, "our configuration goes", func() error {
		if _, err := os.Stat(conflistPath(c)); err == nil {
			return errors.New("it is there")
		}
		return nil
	})
	if err := a.net.Reconcile(t.Context()); err != nil {
		t.Fatal(err)
	}
	speakThrough(t, a, b, network.VXLANLink) // the pod that runs is not cut off
	if now := a.listTables(t); len(now) != len(ours) {
		t.Errorf("tables %v while a pod of ours runs, want %v", now, ours)
	}
	theirs := &netlink.Route{Dst: &net.IPNet{IP: net.IPv4(10, 244, 2, 0), Mask: net.CIDRMask(24, 32)}, Type: unix.RTN_BLACKHOLE}
	a.Do(t, func() error { return netlink.RouteReplace(theirs) })
	if err := a.net.Reconcile(t.Context()); err != nil {
		t.Fatal(err)
	}
	a.Do(t, func() error { return netlink.RouteDel(theirs) }) // fails if ours has taken its place
	a.Do(t, func() error { return netlink.LinkDel(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "skp0"}}) })
	eventually(t, "with the last pod all of ours goes", func() error {
		_, err := os.Stat(conflistPath(c))
		routes, tables := a.routes(t), a.listTables(t)
		if err == nil || strings.Contains(routes, "10.244.1.0/24") || strings.Contains(routes, "10.244.2.") ||
			strings.Contains(routes, "fd44:0:0:2:") || len(tables) > 0 || hasLink(a, network.VXLANLink) {
			return fmt.Errorf("configuration: %w; tables %v; routes\n%s", err, tables, routes)
		}
		return nil
	})
	reaches(t, a.NS, a.NS, "10.96.0.10", "10.96.0.10") // the cluster DNS stays

	ended := cni.Owner{Container: "ended", Interface: "eth0"} // the runtime has told the other plugin
	countOwned := func(allocate bool) int {
		s, err := cni.OpenStore(c.DataDir)
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		if allocate {
			_, err = s.Allocate(ended, c.Ranges, func(netip.Addr) bool { return false })
		}
		owned, readErr := s.Owned(ended)
		if err := errors.Join(err, readErr); err != nil {
			t.Fatal(err)
		}
		return len(owned)
	}
	if countOwned(true) == 0 {
		t.Fatal("the pod has no address: the test proves nothing")
	}
	if err := os.Remove(foreign); err != nil {
		t.Fatal(err)
	}
	reaches(t, a.NS, b.pod, b.podAddr(), "10.244.1.1")
	podsGetMTU(t, c, 1450)
	if now := a.listTables(t); len(now) != len(ours) {
		t.Errorf("tables %v, want %v again", now, ours)
	}
	if n := countOwned(false); n > 0 {
		t.Errorf("a pod that has ended meanwhile keeps %d addresses", n)
	}
}

func TestAChainedPluginStaysInOurConfiguration(t *testing.T) {
	_, all, feed := newLAN(t, families{v4: true}, 1)
	a, c := all[0], all[0].newCNIConfig(t)
	n, err := network.New(network.Config{Peer: a.Name, NetNS: a.Path, Peers: feed, CNI: c})
	if err != nil {
		t.Fatal(err)
	}
	reconciled := func() string {
		t.Helper()
		err := n.Reconcile(t.Context())
		file, readErr := os.ReadFile(conflistPath(c))
		if err := errors.Join(err, readErr); err != nil {
			t.Fatal(err)
		}
		return string(file)
	}
	file := reconciled()
	chained := file[:strings.LastIndex(file, "]")] + `,{"type":"istio-cni"}]}`
	if err := os.WriteFile(conflistPath(c), []byte(chained), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := reconciled(); got != chained {
		t.Errorf("the file was written again:\n%s", got)
	}
	setMTU(t, a.NS, "eth0", 1400)
	if got := reconciled(); !strings.Contains(got, "istio-cni") || !strings.Contains(got, `"mtu": 1350`) {
		t.Errorf("want the new MTU and the chained plugin:\n%s", got)
	}
}
