package roster

import (
	"encoding/base64"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/apiserver/servertest"
	"skein.dev/skein/link/presence"
)

func TestAMachineRecordsItsOwnUplinkOnly(t *testing.T) {
	peers, err := NewClient(servertest.Start(t).ClientConfig("system:apiserver"))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := peers.Create(t.Context(), NewPeer("first", v1alpha1.PeerSpec{
		ServerID: "server-first", Class: v1alpha1.Full, Addresses: []string{"127.0.0.1"}, Port: 6443, Fingerprint: strings.Repeat("ab", 32),
	}), metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := peers.Create(t.Context(), NewPeer("w1", v1alpha1.PeerSpec{
		ServerID: "server-w1", Class: v1alpha1.Worker, Addresses: []string{"192.0.2.1"}, Fingerprint: strings.Repeat("cd", 32),
	}), metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	key := func(fill string) string { return base64.StdEncoding.EncodeToString([]byte(strings.Repeat(fill, 32))) }
	if err := RecordUplink(t.Context(), peers, "first", "server-first", presence.Uplink{WireGuardKey: key("f")}); err != nil {
		t.Fatal(err)
	}
	own := presence.Uplink{MTU: 9000, WireGuardKey: key("w")}
	version := ""
	for i, c := range []struct {
		rule    string
		server  member.ServerID
		says    presence.Uplink
		refused bool
	}{
		{"it is recorded", "server-w1", own, false},
		{"the same again writes nothing", "server-w1", own, false},
		{"what is not known yet stays", "server-w1", presence.Uplink{WireGuardKey: own.WireGuardKey}, false},
		{"another's key is refused", "server-w1", presence.Uplink{WireGuardKey: key("f")}, true},
		{"also in another spelling", "server-w1", presence.Uplink{WireGuardKey: key("f") + "\n"}, true},
		{"and an MTU that no link has", "server-w1", presence.Uplink{MTU: 1}, true},
		{"a machine that had the name before changes nothing", "server-before", presence.Uplink{WireGuardKey: key("b")}, false},
	} {
		err := RecordUplink(t.Context(), peers, "w1", c.server, c.says)
		if IsUplinkRefused(err) != c.refused || err != nil && !c.refused {
			t.Errorf("%s: %v", c.rule, err)
		}
		p, err := peers.Get(t.Context(), "w1", metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if i == 0 {
			version = p.ResourceVersion
		}
		if uplinkOf(p) != own || p.ResourceVersion != version {
			t.Errorf("%s: %+v at version %s, want %+v at %s", c.rule, uplinkOf(p), p.ResourceVersion, own, version)
		}
	}
}
