package daemon

import (
	"context"
	"encoding/base64"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/link/presence"
	"skein.dev/skein/network"
)

func TestAMachineRecordsItsOwnUplinkOnly(t *testing.T) {
	s := newJoinServer(t)
	if _, err := s.peers.Create(t.Context(), newPeer("w1", v1alpha1.PeerSpec{
		ServerID: "server-w1", Class: v1alpha1.Worker, Addresses: []string{"192.0.2.1"}, Fingerprint: strings.Repeat("cd", 32),
	}), metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	key := func(fill string) string { return base64.StdEncoding.EncodeToString([]byte(strings.Repeat(fill, 32))) }
	if err := recordUplink(t.Context(), s.peers, "first", "server-first", presence.Uplink{WireGuardKey: key("f")}); err != nil {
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
		err := recordUplink(t.Context(), s.peers, "w1", c.server, c.says)
		if isUplinkRefused(err) != c.refused || err != nil && !c.refused {
			t.Errorf("%s: %v", c.rule, err)
		}
		p := s.joined(t)[0]
		if i == 0 {
			version = p.ResourceVersion
		}
		if uplinkOf(&p) != own || p.ResourceVersion != version {
			t.Errorf("%s: %+v at version %s, want %+v at %s", c.rule, uplinkOf(&p), p.ResourceVersion, own, version)
		}
	}
}

func TestAJoinerWithoutWireGuardIsToldBeforeItIsAdmitted(t *testing.T) {
	if _, lacks := errors.AsType[*network.ErrKernel](network.CheckWireGuard()); !lacks {
		t.Skip("it needs root, and a kernel without WireGuard; `make test-vm` has one")
	}
	mesh := DefaultConfig()
	mesh.Overlay = string(network.OverlayWireGuard)
	j := &joiner{Config: DefaultConfig()}
	err := j.judgeSettings(mesh.sharedSettings().Encode())
	if err == nil || strings.Contains(err.Error(), "\n") || !strings.Contains(strings.Join(hint.Of(err), ""), "modprobe wireguard") {
		t.Errorf("got %v with the hints %q", err, hint.Of(err))
	}
}

func TestAWorkerThatKeepsChangingItsUplinkIsRecordedOnceAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour+2*time.Minute)
		defer cancel()
		told, last := make(chan presence.Uplink, 1), presence.Uplink{MTU: 1280}
		go func() {
			for range 3600 {
				last.MTU++
				putLatest(told, last)
				time.Sleep(time.Second)
			}
		}()
		calls, recorded := 0, presence.Uplink{}
		paceUplinks(ctx, told, func(u presence.Uplink) bool {
			calls, recorded = calls+1, u
			return calls > 3 // there is no quorum at first
		})
		if want := int32(1280 + 3600); calls > 70 || recorded.MTU != want {
			t.Errorf("%d attempts in an hour, the last with MTU %d; want at most 70, and %d", calls, recorded.MTU, want)
		}
	})
}
