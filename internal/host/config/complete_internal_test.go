package config

import (
	"strings"
	"testing"

	"skein.dev/skein/api/hint"
)

func TestAnUnknownProxyModeIsRefusedWithTheKnownOnes(t *testing.T) {
	c := DefaultConfig()
	c.ProxyMode = "iptables"
	if err := c.checkNetwork(); err == nil || !strings.Contains(strings.Join(hint.Of(err), ""), "nftables, ipvs or userspace") {
		t.Errorf("got %v with the hints %q", err, hint.Of(err))
	}
}
