package nft_test

import (
	"net/netip"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/google/nftables"

	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/nft"
	"skein.dev/skein/network/nstest"
)

func TestTablesOfAnotherVersionGiveWay(t *testing.T) {
	host := nstest.New(t)
	host.Do(t, func() error {
		c, err := nftables.New()
		if err != nil {
			return err
		}
		old := c.AddTable(&nftables.Table{Family: nftables.TableFamilyIPv4, Name: "skein-services"})
		if err := c.AddSet(&nftables.Set{Table: old, Name: "backends", ID: 1, KeyType: nftables.TypeInteger}, nil); err != nil {
			return err
		}
		return c.Flush()
	})
	table, err := nft.New(nft.Config{NetNS: host.Path})
	if err != nil {
		t.Fatal(err)
	}
	service := lb.Service{
		Front:    lb.Front{Addr: netip.MustParseAddr("10.96.0.7"), Protocol: lb.TCP, Port: 80},
		Backends: []netip.AddrPort{netip.MustParseAddrPort("10.9.0.1:80"), netip.MustParseAddrPort("10.9.0.2:80")},
	}
	if err := table.Apply(t.Context(), lb.Change{Set: []lb.Service{service}}); err != nil {
		t.Fatal(err)
	}
	host.Do(t, func() error { // for operators, in the oldest version that we know of
		if out, err := exec.CommandContext(t.Context(), "nft", "list", "ruleset").CombinedOutput(); err != nil {
			t.Errorf("nft cannot list the rules: %v: %s", err, out)
		}
		return nil
	})
}

// firewalld reads the rules of all tables with the library of the nft program, and ends if that aborts.
func TestNftListsServicesWithAffinity(t *testing.T) {
	host := nstest.New(t)
	table, err := nft.New(nft.Config{NetNS: host.Path, HandOver: func(s lb.Service) bool { return s.Affinity == 0 }})
	if err != nil {
		t.Fatal(err)
	}
	var change lb.Change
	for front, backend := range map[string]string{"10.96.0.7": "10.9.0.1:80", "0.0.0.0": "10.9.0.1:80", "fd00::7": "[fd09::1]:80", "::": "[fd09::1]:80"} {
		change.Set = append(change.Set, lb.Service{
			Front:    lb.Front{Addr: netip.MustParseAddr(front), Protocol: lb.TCP, Port: 80},
			Backends: []netip.AddrPort{netip.MustParseAddrPort(backend)}, Affinity: time.Hour,
		})
	}
	if err := table.Apply(t.Context(), change); err != nil {
		t.Fatal(err)
	}
	host.Do(t, func() error {
		for _, format := range []string{"--handle", "--json"} {
			if out, err := exec.CommandContext(t.Context(), "nft", format, "list", "ruleset").CombinedOutput(); err != nil || strings.Contains(string(out), "Error") {
				t.Errorf("nft %s cannot list the rules: %v: %s", format, err, out)
			}
		}
		return nil
	})
}
