package userspace

import (
	"net/netip"
	"testing"
	"time"

	"skein.dev/skein/network/lb"
)

func TestAffinityEndsAfterItsTimeWithoutAConnection(t *testing.T) {
	spec := lb.Service{Affinity: time.Minute}
	client := netip.MustParseAddr("192.0.2.1")
	for port := range uint16(1000) {
		spec.Backends = append(spec.Backends, netip.AddrPortFrom(client, port+1))
	}
	s := &service{}
	s.update(spec)
	now := time.Unix(0, 0)
	for pause, keeps := range map[time.Duration]bool{59 * time.Second: true, 61 * time.Second: false} {
		seen := map[netip.AddrPort]bool{}
		for range 10 {
			now = now.Add(pause)
			at, _ := s.chooseBackend(client, false, now)
			seen[at] = true
		}
		if (len(seen) == 1) != keeps {
			t.Errorf("with pauses of %v the client had %d backends", pause, len(seen))
		}
	}
}
