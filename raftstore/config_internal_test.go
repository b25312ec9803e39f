package raftstore

import (
	"net"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

func TestConfigSaysWhatIsWrong(t *testing.T) {
	l := &lastCaller{}
	for _, c := range []struct {
		rule   string
		config Config
		want   string // part of the error; empty: none
	}{
		{"a name and a directory are enough", Config{Name: "p", Dir: "d"}, ""},
		{"a storage needs a server id", Config{Name: "p", Storage: &Storage{}}, "no data directory"},
		{"with it no directory", Config{Name: "p", Storage: &Storage{}, ServerID: "s"}, ""},
		{"without a name no role can be held", Config{Dir: "d"}, "no name"},
		{"raft alone cannot carry proposals", Config{Name: "p", Dir: "d", Raft: Network{Listener: l}}, "must both have a network, or neither"},
	} {
		_, err := c.config.withDefaults()
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", c.rule, err, c.want)
		}
	}
}

// Raft refuses some settings, and with others a mesh works and is slow to recover.
func TestDefaultsFitTogether(t *testing.T) {
	c, err := Config{Name: "p", Dir: "d", ServerID: "s"}.withDefaults()
	if err != nil {
		t.Fatal(err)
	}
	if err := raft.ValidateConfig(c.raftConfig()); err != nil {
		t.Errorf("raft refuses the defaults: %v", err)
	}
	tm := c.Timing
	for rule, ok := range map[string]bool{
		"a leader's lease ends before others elect":            tm.Lease < tm.Heartbeat,
		"a role's holder reports several times in its timeout": tm.RoleTimeout >= 4*tm.ReportInterval,
		"a restarted daemon is back before its vote is gone":   tm.VoterTimeout > 2*tm.GracePeriod,
		"requests outlast the election of a leader":            tm.LeaderlessTimeout > 2*(tm.Heartbeat+tm.Election),
	} {
		if !ok {
			t.Errorf("not so: %s", rule)
		}
	}
}

func TestRaftAddressesNameTheServer(t *testing.T) {
	for _, addr := range []string{"192.0.2.1:6443", "[2001:db8::1]:6443", "", "a@b"} {
		id, got, ok := splitAddress(raftAddress("server", addr))
		if id != "server" || got != addr || !ok {
			t.Errorf("%q became %q of %q, %v", addr, got, id, ok)
		}
	}
	if _, _, ok := splitAddress("192.0.2.1:6443"); ok {
		t.Error("an address without a server was accepted")
	}
}

// A peer that lost its data comes back at the same address as a new server.
func TestAConnectionToAnotherServerIsRefused(t *testing.T) {
	ours, theirs := net.Pipe()
	defer theirs.Close()
	if _, err := verifyPeer(named{ours, "new"}, "old"); err == nil {
		t.Error("messages for the old server go to the new one")
	}
	if _, err := ours.Write([]byte("x")); err == nil {
		t.Error("the connection is still open")
	}
	if _, err := verifyPeer(theirs, "old"); err == nil {
		t.Error("a connection without an identity was accepted")
	}
}
