package network

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"

	"skein.dev/skein/network/ipvs"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/nft"
	"skein.dev/skein/network/ns"
)

// ErrKernel says that the kernel lacks a feature that every peer needs.
type ErrKernel struct {
	What   string // the feature and what it is for
	Module string // kernel module with it
	Err    error  // the kernel's error
}

func (e *ErrKernel) Error() string { return fmt.Sprintf("the kernel has no %s: %v", e.What, e.Err) }

func (e *ErrKernel) Unwrap() error { return e.Err }

// Hint returns what a user can do about it.
func (e *ErrKernel) Hint() string {
	load := fmt.Sprintf("load it with `modprobe %s`", e.Module)
	if e.Module == "vxlan" {
		return load + "; Ubuntu 22.04 on a Raspberry Pi has it in the package linux-modules-extra-raspi"
	}
	return load
}

// feature is something that the kernel may lack; try uses it.
type feature struct {
	what, module string
	try          func() error
}

// listProxyFeatures returns what a mode of the proxy needs.
func listProxyFeatures(m ProxyMode) []feature {
	tables := feature{"nftables, which --proxy-mode=" + string(m) + " needs", "nf_tables", tryNATTable}
	switch m {
	case ProxyNftables:
		return []feature{tables}
	case ProxyIPVS:
		return []feature{tables, {"IPVS, which --proxy-mode=ipvs needs", "ip_vs_rr", ipvs.Try}}
	default:
		return nil
	}
}

// Check tries the features that the pod network and a mode of the proxy need, in a network
// namespace of its own, which ends with the call. It returns an *ErrKernel for each missing
// one, joined.
func Check(m ProxyMode) error {
	return ns.Fresh(func() error {
		tries := []feature{
			{"veth pairs, which pods need", "veth", func() error {
				return netlink.LinkAdd(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "try0"}, PeerName: "try1"})
			}},
			{"VXLAN, which pod traffic between peers needs", "vxlan", func() error {
				return netlink.LinkAdd(&netlink.Vxlan{LinkAttrs: netlink.LinkAttrs{Name: "try2"}, VxlanId: 1, Port: VXLANPort})
			}},
		}
		if m != ProxyUserspace && tryNATTable() == nil {
			tries = append(tries, feature{
				"nftables expressions that Services need", "-a nft_fib_ipv4 nft_numgen nft_nat nft_masq nft_ct nft_reject_ipv4", tryServiceRules,
			})
		}
		var missing []error
		for _, t := range append(tries, listProxyFeatures(m)...) {
			if err := t.try(); err != nil {
				missing = append(missing, &ErrKernel{What: t.what, Module: t.module, Err: err})
			}
		}
		return errors.Join(missing...)
	})
}

// tryServiceRules writes the proxy's real rules for a Service of an IPv4 cluster.
func tryServiceRules() error {
	table, err := nft.New(nft.Config{Pods: []netip.Prefix{netip.MustParsePrefix("10.244.0.0/16")}})
	if err != nil {
		return err
	}
	ctx := context.Background() //nolint:forbidigo // nothing here waits
	err = table.Apply(ctx, lb.Change{Set: []lb.Service{{
		Front:    lb.Front{Addr: netip.MustParseAddr("10.96.0.1"), Protocol: lb.TCP, Port: 443},
		Backends: []netip.AddrPort{netip.MustParseAddrPort("10.244.0.2:443")}, Affinity: time.Hour,
	}}})
	return errors.Join(err, table.Clean(ctx)) // that closes its socket
}

// tryTable makes an empty table of nftables.
func tryTable() error {
	c, err := nftables.New()
	if err != nil {
		return err
	}
	c.AddTable(&nftables.Table{Family: nftables.TableFamilyIPv4, Name: "try"})
	return c.Flush()
}

// tryNATTable makes a table with a chain for address translation.
func tryNATTable() error {
	// Without nf_tables a batch gets one reply, and the library would wait for one to each message.
	if err := tryTable(); err != nil {
		return err
	}
	c, err := nftables.New()
	if err != nil {
		return err
	}
	table := c.AddTable(&nftables.Table{Family: nftables.TableFamilyINet, Name: "try"})
	c.AddChain(&nftables.Chain{
		Name: "nat", Table: table, Type: nftables.ChainTypeNAT,
		Hooknum: nftables.ChainHookPrerouting, Priority: nftables.ChainPriorityNATDest,
	})
	return c.Flush()
}
