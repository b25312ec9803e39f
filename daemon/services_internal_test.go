package daemon

import (
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/internal/host/preflight"
	"skein.dev/skein/network"
)

func TestUsersAreToldWhatUserspaceCannotDo(t *testing.T) {
	d := network.Datapath{Proxy: network.ProxyUserspace, NoNftables: true}
	if got := preflight.AdviseOn(config.ForPreflight(DefaultConfig()), preflight.Facts{Datapath: d}); !slices.Equal(got, []string{d.Limits()}) || !strings.Contains(got[0], "NetworkPolicy") {
		t.Errorf("the advice is %q", got)
	}
	var node []corev1.NodeCondition
	for i, step := range []struct {
		limits string
		writes corev1.ConditionStatus
	}{{"", ""}, {d.Limits(), corev1.ConditionTrue}, {d.Limits(), ""}, {"", corev1.ConditionFalse}, {"", ""}} {
		var got corev1.ConditionStatus
		if written := userspaceCondition(step.limits, node, time.Now()); len(written) > 0 {
			node, got = written, written[0].Status
		}
		if got != step.writes {
			t.Errorf("start %d writes the condition %q, want %q", i, got, step.writes)
		}
	}
}

// forwardedConn is a connection that notes when it is closed.
type forwardedConn struct {
	net.Conn
	from   string
	closed bool
}

func (c *forwardedConn) RemoteAddr() net.Addr { return &net.UDPAddr{IP: net.ParseIP(c.from)} }

func (c *forwardedConn) Close() error {
	c.closed = true
	return nil
}

func TestNeitherOutsidersNorItsNeighborsCrowdOutAPod(t *testing.T) {
	admit, pod := boundForwarded(3), &forwardedConn{from: "fd00::1"}
	admit(pod, true)
	for _, from := range []string{"192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"} {
		admit(&forwardedConn{from: from}, false)
	}
	greedy := []*forwardedConn{{from: "fd00::2"}, {from: "fd00::2"}, {from: "fd00::2"}}
	for _, c := range greedy {
		admit(c, true)
	}
	if pod.closed || !greedy[0].closed {
		t.Errorf("closed are the pod's connection: %t, its greedy neighbor's first: %t", pod.closed, greedy[0].closed)
	}
}
