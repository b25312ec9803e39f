package hostaddr

import (
	"fmt"
	"net"
	"net/netip"
	"slices"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/identity"
)

// CheckSameNetwork refuses a join over another network than the one that the peers use, as on servers
// with a public and a private one. TCP would work, but VXLAN would send this machine's address
// out of the other interface, where providers drop it. own is the address that was found on the way to dialed.
func CheckSameNetwork(dialed, own netip.Addr, peers []identity.PeerAddress) error {
	var err error
	for _, p := range slices.Backward(peers) {
		at, invalid := netip.ParseAddrPort(p.Address)
		if invalid != nil || at.Addr().Is4() != own.Is4() {
			continue
		}
		source, reached := SourceTo(at.Addr())
		if !reached || findLinkWith(source) == findLinkWith(own) {
			return nil
		}
		err = hint.Add(
			fmt.Errorf("the cluster uses a different network than %s: %s has the address %s, which this machine reaches through %s and not through %s",
				dialed, p.Name, at.Addr(), findLinkWith(source), findLinkWith(own)),
			fmt.Sprintf("to use the network of %s, run `skein stop` and `skein start --detach --address ADDRESS` on each peer with its address there, and join again; "+
				"to use the cluster's current network, join with `--address %s`", dialed, source),
		)
	}
	return err
}

// findLinkWith returns the name of the interface that has an address, "" if none has.
func findLinkWith(a netip.Addr) string {
	links, _ := net.Interfaces() // then none has it
	for _, l := range links {
		all, _ := l.Addrs() // it may have gone
		for _, text := range all {
			if p, err := netip.ParsePrefix(text.String()); err == nil && p.Addr() == a {
				return l.Name
			}
		}
	}
	return ""
}
