package e2e_test

import (
	"os"
	"strings"
	"testing"
)

// TestAJoinThatAFirewallWouldBreakIsRefusedBeforeAnythingIsStored closes one port
// of a machine that joins: the peer that it asks calls back and says which.
func TestAJoinThatAFirewallWouldBreakIsRefusedBeforeAnythingIsStored(t *testing.T) {
	healthy(t)
	p := ofLab(t, "p3")
	on := func(args ...string) []string { return append([]string{"lab", "exec", "p3", "--"}, args...) }
	skein(t, on(lab.bin, "leave", "--data-dir", p.Dir)...)
	skein(t, on(lab.bin, "reset", "--yes", "--data-dir", p.Dir)...)
	join := joinArgs(t, p, "p1")

	skein(t, on("nft", "add table inet ufw; add chain inet ufw input { type filter hook input priority 0; }; add rule inet ufw input tcp dport 10250 drop")...)
	wantWords(t, refused(t, join...), "p1 reports: p3 cannot be reached at "+p.Address+":10250/tcp: open it in its firewall")
	entries, err := os.ReadDir(p.Dir)
	if err != nil && !os.IsNotExist(err) {
		t.Fatal(err)
	}
	for _, e := range entries { // the reset has spared the files of the lab and of the test of another engine
		if name := e.Name(); name != "start.log" && name != "external" && name != "external.log" {
			t.Errorf("the joiner has stored %s", name)
		}
	}
	if all := kubectl(t, "get", "peers.mesh.skein.dev", "-o", "name"); strings.Contains(all, "p3") {
		t.Errorf("the mesh has it on record: %s", all)
	}

	skein(t, on("nft", "delete table inet ufw")...)
	skein(t, join...) // the same token: its use was not spent
	healthy(t)
}
