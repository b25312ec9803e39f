package firewall

import (
	"context"
	"fmt"
	"net/netip"
	"path/filepath"
	"strings"

	"github.com/google/nftables"

	"skein.dev/skein/network/lb"
)

// Firewall says what filters a machine's packets. Its zero value means that nothing does.
type Firewall struct {
	// Name is "firewalld", "ufw", "iptables", "iptables-legacy" or "nftables".
	Name string
	// FiltersInput is false if only forwarded or outgoing packets are dropped, as with Docker.
	FiltersInput bool

	chain string // with nftables: the family, table and name of the input chain
}

// Found reports whether there is a firewall.
func (f Firewall) Found() bool { return f.Name != "" }

// Find returns the firewall of the machine, as far as the caller may read its rules.
func Find(ctx context.Context) Firewall {
	found, _ := readRuleset(ctx)
	return found.describeFirewall()
}

// describeFirewall names the firewall that filters input, or else any.
func (s ruleset) describeFirewall() (f Firewall) {
	if s.firewalld {
		return Firewall{Name: "firewalld", FiltersInput: true}
	}
	for _, h := range s.hooks {
		if !h.closed || f.FiltersInput || f.Found() && !h.input {
			continue
		}
		f = Firewall{FiltersInput: h.input}
		switch {
		case h.jumpsTo("ufw"):
			f.Name = "ufw"
		case h.jumpsTo("INPUT_ZONES"): // with its iptables backend
			f.Name = "firewalld"
		case strings.HasSuffix(filepath.Base(h.legacy), "-legacy"):
			f.Name = "iptables-legacy"
		case h.isIptables():
			f.Name = "iptables"
		default:
			family := map[nftables.TableFamily]string{nftables.TableFamilyINet: "inet", nftables.TableFamilyIPv4: "ip", nftables.TableFamilyIPv6: "ip6"}
			f.Name, f.chain = "nftables", family[h.family]+" "+h.table+" "+h.name
		}
	}
	return f
}

// AllowCommand returns the shell command that opens ports to a range of addresses. If the range is
// not valid, the command has the word ADDRESS in its place.
func (f Firewall) AllowCommand(from netip.Prefix, ports ...lb.Port) string {
	var steps []string
	for _, p := range ports {
		steps = append(steps, f.formatAllow(from, p))
	}
	if f.Name == "firewalld" {
		steps = append(steps, "firewall-cmd --reload")
	}
	return strings.Join(steps, " && ")
}

func (f Firewall) formatAllow(from netip.Prefix, port lb.Port) string {
	source, protocol := "ADDRESS", strings.ToLower(port.Protocol.String())
	if from.IsSingleIP() {
		source = from.Addr().String()
	} else if from.IsValid() {
		source = from.String()
	}
	ip, version := "ip", "ipv4"
	if from.Addr().Is6() {
		ip, version = "ip6", "ipv6"
	}
	switch f.Name {
	case "ufw":
		return fmt.Sprintf("ufw allow from %s to any port %d proto %s", source, port.Number, protocol)
	case "firewalld":
		return fmt.Sprintf("firewall-cmd --permanent --add-rich-rule='rule family=%s source address=%s port port=%d protocol=%s accept'",
			version, source, port.Number, protocol)
	case "nftables":
		return fmt.Sprintf("nft insert rule %s %s saddr %s %s dport %d accept", f.chain, ip, source, protocol, port.Number)
	}
	return fmt.Sprintf("%s%s -I INPUT -s %s -p %s --dport %d -j ACCEPT", ip, strings.TrimPrefix(f.Name, "ip"), source, protocol, port.Number)
}

// FindPrivateSubnet returns the subnet of the machine's first address if that is a private one with
// room for other machines. A public subnet is shared with strangers, so it is never proposed.
func FindPrivateSubnet(addresses []netip.Addr) netip.Prefix {
	if _, subnet := findSubnet(addresses); subnet.Addr().IsPrivate() && !subnet.IsSingleIP() {
		return subnet
	}
	return netip.Prefix{}
}
