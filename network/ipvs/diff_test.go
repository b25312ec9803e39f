package ipvs_test

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"skein.dev/skein/network/ipvs"
	"skein.dev/skein/network/lb"
)

func server(port int) netip.AddrPort {
	return netip.AddrPortFrom(netip.MustParseAddr("10.9.0.1"), uint16(port))
}

// stateAt returns one service whose servers are told by their ports.
func stateAt(p lb.Protocol, persistence time.Duration, weights map[int]int) ipvs.State {
	v := ipvs.Virtual{Persistence: persistence, Weights: map[netip.AddrPort]int{}}
	for port, w := range weights {
		v.Weights[server(port)] = w
	}
	return ipvs.State{{Addr: netip.MustParseAddr("10.96.0.7"), Protocol: p, Port: 80}: v}
}

func TestDiff(t *testing.T) {
	type w = map[int]int
	tcp := func(weights w) ipvs.State { return stateAt(lb.TCP, 0, weights) }
	udp := func(weights w) ipvs.State { return stateAt(lb.UDP, 0, weights) }
	for name, c := range map[string]struct {
		have, want ipvs.State
		ops        []string // verb, server, weight
	}{
		"a service comes before its servers":    {nil, tcp(w{1: 1}), []string{"add-service 0 0", "add-server 1 1"}},
		"none is made without servers":          {nil, tcp(nil), nil},
		"what is the same costs nothing":        {tcp(w{1: 1, 2: 0}), tcp(w{1: 1}), nil},
		"the new server comes, the old drains":  {tcp(w{1: 1}), tcp(w{2: 1}), []string{"add-server 2 1", "edit-server 1 0"}},
		"a server that drains may come back":    {tcp(w{1: 0}), tcp(w{1: 1}), []string{"edit-server 1 1"}},
		"the last server drains, too":           {tcp(w{1: 1}), tcp(nil), []string{"edit-server 1 0"}},
		"servers of UDP go at once":             {udp(w{1: 1, 2: 1}), udp(w{2: 1}), []string{"delete-server 1 0"}},
		"and the last takes its service along":  {udp(w{1: 1}), udp(nil), []string{"delete-service 0 0"}},
		"a removed front goes with its servers": {tcp(w{1: 1, 2: 0}), nil, []string{"delete-service 0 0"}},
		"affinity changes in place":             {tcp(w{1: 1}), stateAt(lb.TCP, time.Hour, w{1: 1}), []string{"edit-service 0 0"}},
	} {
		var got []string
		for _, op := range ipvs.Diff(c.have, c.want) {
			got = append(got, fmt.Sprint(op.Verb, " ", op.Server.Port(), " ", op.Weight))
		}
		if diff := cmp.Diff(c.ops, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestAfterItsDiffAStateServesWhatIsWanted(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p := rapid.SampledFrom([]lb.Protocol{lb.TCP, lb.UDP}).Draw(t, "protocol")
		state := ipvs.State{}
		for range 5 {
			weights := rapid.MapOf(rapid.IntRange(1, 4), rapid.Just(1)).Draw(t, "servers")
			want := stateAt(p, rapid.SampledFrom([]time.Duration{0, time.Hour}).Draw(t, "persistence"), weights)
			for _, op := range ipvs.Diff(state, want) {
				state.Record(op)
			}
			for f := range want {
				for port := range 5 {
					if got := state[f].Weights[server(port)]; got != weights[port] {
						t.Fatalf("server %d has the weight %d, want %d", port, got, weights[port])
					}
				}
			}
			if left := ipvs.Diff(state, want); len(left) > 0 {
				t.Fatalf("there is more to do: %v", left)
			}
		}
	})
}
