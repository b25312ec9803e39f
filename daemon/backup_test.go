package daemon_test

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/tools/clientcmd"

	"skein.dev/skein/daemon"
)

func TestAClusterIsMadeOfABackupWhileTheOldOneRunsOn(t *testing.T) {
	old, other, fresh := apiOnly(t, "old"), apiOnly(t, "other"), apiOnly(t, "fresh")
	address := findOffLinkAddress(t)
	old.config.VIP = address.String()
	old.run(found)
	old.eventually("its virtual address", func() bool { return old.status().VIP != nil })
	other.join(old)
	old.note("a")
	admin, err := clientcmd.BuildConfigFromFlags("", old.config.Kubeconfig)
	if err != nil {
		t.Fatal(err)
	}
	var backup bytes.Buffer
	if err := daemon.FetchBackup(t.Context(), admin, &backup); err != nil {
		t.Fatal(err)
	}
	old.note("b")

	restore := func(from io.Reader) func(context.Context, daemon.Config) error {
		return func(ctx context.Context, c daemon.Config) error {
			b, state, err := daemon.ReadBackup(from)
			if err != nil {
				return err
			}
			return daemon.CreateFrom(ctx, c, b, state, time.Now())
		}
	}
	if err := fresh.config.Complete(); err != nil {
		t.Fatal(err)
	}
	half := bytes.NewReader(backup.Bytes()[:backup.Len()/2])
	if err := restore(half)(t.Context(), fresh.config); err == nil {
		t.Fatal("half a backup makes a cluster")
	}
	if left, _ := filepath.Glob(filepath.Join(fresh.config.DataDir, "*")); len(left) > 0 {
		t.Errorf("half a backup leaves %v", left)
	}
	if b, _, err := daemon.ReadBackup(bytes.NewReader(backup.Bytes())); err != nil || b.VIP.String() != old.config.VIP {
		t.Errorf("the backup does not tell the virtual address: %v", err)
	}
	fresh.run(restore(bytes.NewReader(backup.Bytes())))
	if !fresh.has("a") || fresh.has("b") {
		t.Errorf("restored: a %v, b %v; want what there was when the backup was made", fresh.has("a"), fresh.has("b"))
	}
	fresh.eventually("its only peer", func() bool { m := fresh.status(); return len(m.Peers) == 1 && m.Peers[0].Name == "fresh" })
	if vip := fresh.status().VIP; vip != nil {
		t.Errorf("the copy has the virtual address %s, at which the old mesh answers", vip.Address)
	}
	fresh.stop()
	told := apiOnly(t, "told")
	told.config.VIP = address.Next().String()
	told.run(restore(&backup))
	told.eventually("the virtual address that it was given", func() bool {
		vip := told.status().VIP
		return vip != nil && strings.HasPrefix(vip.Address, told.config.VIP+":")
	})
	if m := old.status(); len(m.Peers) != 2 || !m.Quorum {
		t.Errorf("the old mesh: %+v", m)
	}
}

// findOffLinkAddress returns an address in none of this machine's networks. A peer would announce any
// other to the machine's neighbors.
func findOffLinkAddress(t *testing.T) netip.Addr {
	t.Helper()
	own, err := net.InterfaceAddrs()
	if err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{"203.0.113.0/24", "198.51.100.0/24", "192.0.2.0/24"} {
		network := netip.MustParsePrefix(text)
		if !slices.ContainsFunc(own, func(a net.Addr) bool { return netip.MustParsePrefix(a.String()).Overlaps(network) }) {
			return network.Addr().Next()
		}
	}
	t.Fatal("this machine is in all three networks that are reserved for documentation")
	return netip.Addr{}
}
