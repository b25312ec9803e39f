package nft_test

import (
	"fmt"
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"go4.org/netipx"

	"skein.dev/skein/network/filter"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/lb/lbtest"
	"skein.dev/skein/network/nft"
)

// chain returns a chain with these rules, named by them.
func chain(rules ...filter.Rule) *filter.Chain {
	return &filter.Chain{Name: strings.NewReplacer(" ", "-", "{", "", "}", "", "[", "", "]", "").Replace(fmt.Sprint(rules)), Rules: rules}
}

func members(all ...netip.Addr) *filter.Set {
	s := &filter.Set{Members: map[filter.Member]struct{}{}}
	for _, a := range all {
		s.Members[filter.Member{Addr: a}] = struct{}{}
	}
	return s
}

func TestIsolatedPodsTalkOnlyWithWhomTheRulesName(t *testing.T) {
	for _, v6 := range []bool{false, true} {
		t.Run(fmt.Sprintf("v6=%t", v6), func(t *testing.T) { testFilter(t, newWorld(t, v6).(*world), v6) })
	}
}

func testFilter(t *testing.T, w *world, v6 bool) {
	t.Helper()
	f := nft.NewFilter(w.host.Path)
	client, first, second := w.address[lbtest.Client], w.address[0], w.address[1]
	reaches := func(from lbtest.From, to int, expected bool) bool {
		dial := w.Probe
		if expected {
			dial = w.Dial
		}
		_, err := dial(t, from, lb.Front{Addr: w.Server(to).Addr(), Protocol: lb.TCP, Port: serverPort})
		return err == nil
	}
	ranges := func(cidr string, except ...netip.Addr) *filter.Set {
		var b netipx.IPSetBuilder
		b.AddPrefix(netip.MustParsePrefix(cidr))
		for _, a := range except {
			b.Remove(a)
		}
		set, err := b.IPSet()
		if err != nil {
			t.Fatal(err)
		}
		return &filter.Set{Ranges: set.Ranges()}
	}
	everywhere := "0.0.0.0/0"
	if v6 {
		everywhere = "::/0"
	}
	isolate := func(in, out *filter.Chain) map[netip.Addr]filter.Isolation {
		return map[netip.Addr]filter.Isolation{first: {Ingress: in, Egress: out}}
	}
	atPorts := func(name string, ports ...filter.PortRange) filter.Ruleset {
		return filter.Ruleset{Pods: isolate(chain(filter.Rule{Protocol: lb.TCP, Ports: name}), nil), Sets: map[string]*filter.Set{name: {Ports: ports}}}
	}
	// Who reaches the first server: the client, the second server, the machine itself. And
	// whom the first reaches: the second.
	for i, step := range []struct {
		name string
		want filter.Ruleset
		open string
	}{
		{"nobody is isolated", filter.Ruleset{}, "client second host out"},
		{"nothing is allowed in", filter.Ruleset{Pods: isolate(chain(), nil)}, "host out"},
		{"one peer is", filter.Ruleset{Pods: isolate(chain(filter.Rule{Peers: "a"}), nil), Sets: map[string]*filter.Set{"a": members(client)}}, "client host out"},
		{"the other is", filter.Ruleset{Pods: isolate(chain(filter.Rule{Peers: "a"}), nil), Sets: map[string]*filter.Set{"a": members(second)}}, "second host out"},
		{"all at another port", filter.Ruleset{Pods: isolate(chain(filter.Rule{Protocol: lb.TCP, First: 1, Last: serverPort - 1}), nil)}, "host out"},
		{"all at a range of ports", filter.Ruleset{Pods: isolate(chain(filter.Rule{Protocol: lb.TCP, First: 1, Last: serverPort}), nil)}, "client second host out"},
		{"all at a set of ports", atPorts("with", filter.PortRange{First: 1, Last: 2}, filter.PortRange{First: serverPort, Last: serverPort}), "client second host out"},
		{"all at the ports around it", atPorts("around", filter.PortRange{First: 1, Last: serverPort - 1}, filter.PortRange{First: serverPort + 1, Last: 65535}), "host out"},
		{"all at a set that ends with the last port", atPorts("last", filter.PortRange{First: 1, Last: 2}, filter.PortRange{First: serverPort, Last: 65535}), "client second host out"},
		{"all by another protocol", filter.Ruleset{Pods: isolate(chain(filter.Rule{Protocol: lb.UDP}), nil)}, "host out"},
		{"ranges with an exception", filter.Ruleset{
			Pods: isolate(chain(filter.Rule{Peers: "r"}), nil), Sets: map[string]*filter.Set{"r": ranges(everywhere, client)},
		}, "second host out"},
		{"nothing is allowed out", filter.Ruleset{Pods: isolate(nil, chain())}, "client second host"},
		{"one port of a peer is", filter.Ruleset{Pods: isolate(chain(), chain(filter.Rule{Peers: "p"})), Sets: map[string]*filter.Set{"p": {
			WithPorts: true, Members: map[filter.Member]struct{}{{Addr: second, Protocol: lb.TCP, Port: serverPort}: {}},
		}}}, "host out"},
		{"another port of the peer is", filter.Ruleset{Pods: isolate(chain(), chain(filter.Rule{Peers: "p"})), Sets: map[string]*filter.Set{"p": {
			WithPorts: true, Members: map[filter.Member]struct{}{{Addr: second, Protocol: lb.TCP, Port: serverPort + 1}: {}},
		}}}, "host"},
		{"out is allowed and in is not, between isolated pods", filter.Ruleset{Pods: map[netip.Addr]filter.Isolation{
			first: {Egress: chain(filter.Rule{})}, second: {Ingress: chain()},
		}}, "client second host"},
		{"nobody is isolated any more", filter.Ruleset{}, "client second host out"},
	} {
		if i%4 == 0 {
			f.Forget() // then all is written anew
		}
		if err := f.Apply(t.Context(), step.want); err != nil {
			t.Fatalf("%s: %v", step.name, err)
		}
		var open []string
		for _, try := range []struct {
			name string
			from lbtest.From
			to   int
		}{{"client", lbtest.Client, 0}, {"second", 1, 0}, {"host", lbtest.Host, 0}, {"out", 0, 1}} {
			if reaches(try.from, try.to, strings.Contains(step.open, try.name)) {
				open = append(open, try.name)
			}
		}
		if got := strings.Join(open, " "); got != step.open {
			t.Errorf("%s: open are %q, want %q", step.name, got, step.open)
		}
	}
	w.host.Do(t, func() error {
		out, err := exec.CommandContext(t.Context(), "nft", "list", "tables").Output()
		if strings.Contains(string(out), "skein-policies") {
			t.Errorf("without isolated pods there is a table: %s", out)
		}
		return err
	})
}
