package preflight

import (
	"context"
	"fmt"
	"net/netip"
	"strings"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/internal/host/firewall"
	"skein.dev/skein/internal/host/hostaddr"
	"skein.dev/skein/network"
	"skein.dev/skein/network/lb"
)

// listMemberPorts returns the ports at which the other members must reach this machine.
func (c Config) listMemberPorts() []lb.Port {
	ports := []lb.Port{{Protocol: lb.TCP, Number: uint16(c.Port)}, {Protocol: lb.UDP, Number: uint16(c.Port)}, {Protocol: lb.TCP, Number: uint16(c.GuardPort)}}
	if c.APIOnly {
		return ports
	}
	return append(ports, lb.Port{Protocol: lb.TCP, Number: uint16(c.NodePort)}, lb.Port{Protocol: lb.UDP, Number: network.VXLANPort})
}

func (c Config) managesFirewall() bool { return c.ManageFirewall && !c.APIOnly }

// formatAllowCommands returns one shell command that opens all the ports.
func formatAllowCommands(f firewall.Firewall, from netip.Prefix, ports []lb.Port) string {
	return "`" + f.AllowCommand(from, ports...) + "`"
}

// AdviseFirewall says what the administrator has to open, "" if nothing.
func AdviseFirewall(c Config, f firewall.Firewall) string {
	from, ports := firewall.FindPrivateSubnet(c.Addresses), c.listMemberPorts()
	switch {
	case !f.Found(), !f.FiltersInput && (c.ManageFirewall || c.APIOnly):
		return ""
	case c.managesFirewall():
		return fmt.Sprintf("the firewall (%s) allows only the cluster's members, pods and Services; for new machines and external API clients, run %s",
			f.Name, formatAllowCommands(f, from, ports[:1]))
	}
	var steps []string
	if f.FiltersInput {
		steps = append(steps, "allow the other machines with "+formatAllowCommands(f, from, ports))
	}
	if !c.APIOnly {
		steps = append(steps, "allow pod traffic as described in docs/operate/firewalls.md")
	}
	return fmt.Sprintf("Skein does not manage the firewall (%s) of this machine: %s", f.Name, strings.Join(steps, ", and "))
}

// AdmitCallback lets the peer at an address call this machine back, which is not a member yet.
// The function that it returns closes the firewall again.
func (c Config) AdmitCallback(ctx context.Context, from netip.Addr) (undo func() error) {
	if !c.managesFirewall() || !firewall.Find(ctx).FiltersInput {
		return func() error { return nil }
	}
	k := firewall.New(firewall.Config{
		Addresses: c.Addresses, Ports: c.listMemberPorts(),
		Cluster: func() firewall.Cluster { return firewall.Cluster{Members: []netip.Addr{from}} },
	})
	k.Sync(ctx) // if that fails, the peer says which ports it does not reach
	return func() error { return k.Clean(context.WithoutCancel(ctx)) }
}

// ExplainClosedPorts adds to a peer's refusal the command that opens this machine's ports to it.
func (c Config) ExplainClosedPorts(ctx context.Context, refusal error, from netip.Addr) error {
	if !strings.Contains(refusal.Error(), "in its firewall") {
		return refusal
	}
	f := firewall.Find(ctx)
	if !f.FiltersInput {
		return refusal
	}
	source := firewall.FindPrivateSubnet(c.Addresses)
	if !source.Contains(from) {
		source = netip.PrefixFrom(from, from.BitLen())
	}
	return hint.Append(refusal, "on this machine, run "+formatAllowCommands(f, source, c.listMemberPorts()))
}

// ExplainRemoteFirewall adds to the error of a connection to peers how to open their port. Their
// firewall cannot be seen from here, so it goes by that of this machine.
func ExplainRemoteFirewall(ctx context.Context, err error, to netip.AddrPort) error {
	if err == nil {
		return nil
	}
	f := firewall.Find(ctx)
	own, known := hostaddr.SourceTo(to.Addr())
	if !known || !f.FiltersInput || own == to.Addr() {
		return hint.Append(err, "`skein check` there prints the command that opens it")
	}
	return hint.Append(err, fmt.Sprintf("with %s there, too, run %s on every peer; otherwise `skein check` there prints the command",
		f.Name, formatAllowCommands(f, netip.PrefixFrom(own, own.BitLen()), []lb.Port{{Protocol: lb.TCP, Number: to.Port()}})))
}
