package network

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/network/ipvs"
	"skein.dev/skein/network/ns"
)

// ProxyMode says what leads the connections to a machine's services to their backends.
type ProxyMode string

// The modes; but for the first they are named after their packages.
const (
	ProxyAuto      ProxyMode = "auto" // the first that the kernel has of ipvs, nftables and userspace
	ProxyNftables  ProxyMode = "nftables"
	ProxyIPVS      ProxyMode = "ipvs"
	ProxyUserspace ProxyMode = "userspace"
)

// Validate returns an error unless m is one of the modes. The empty one is ProxyAuto.
func (m ProxyMode) Validate() error {
	switch m {
	case "", ProxyAuto, ProxyNftables, ProxyIPVS, ProxyUserspace:
		return nil
	}
	return hint.Add(fmt.Errorf("proxy-mode %q: there is no such mode", m), "use auto, nftables, ipvs or userspace")
}

// Datapath is how one machine treats packets.
type Datapath struct {
	// Proxy is never ProxyAuto.
	Proxy ProxyMode
	// NoNftables says that the kernel has none: nothing is masqueraded or filtered.
	NoNftables bool
}

// ChooseDatapath returns what a mode means on this kernel. Whether the kernel has what a mode
// names is for [Check] to say.
func ChooseDatapath(m ProxyMode) (Datapath, error) {
	if m == ProxyNftables || m == ProxyIPVS {
		return Datapath{Proxy: m}, nil
	}
	var table, nat error
	var hasIPVS bool
	err := ns.Fresh(func() error {
		table, nat = tryTable(), tryNATTable()
		hasIPVS = m != ProxyUserspace && nat == nil && ipvs.TryDualStack() == nil
		return nil
	})
	if err != nil {
		return Datapath{}, err
	}
	return decideDatapath(m, table, nat, hasIPVS)
}

// decideDatapath decides for auto or userspace by the errors of making a plain table of nftables and
// one that translates addresses. Only a kernel that has no nftables at all runs without filters.
func decideDatapath(m ProxyMode, table, nat error, hasIPVS bool) (Datapath, error) {
	switch {
	// The first two say that there is no nfnetlink, the third that there is no nf_tables behind it.
	case errors.Is(table, unix.EPROTONOSUPPORT), errors.Is(table, unix.EAFNOSUPPORT), errors.Is(table, unix.EOPNOTSUPP):
		return Datapath{Proxy: ProxyUserspace, NoNftables: true}, nil
	case table != nil:
		return Datapath{}, fmt.Errorf("try nftables: %w", table)
	case m == ProxyUserspace:
		return Datapath{Proxy: m}, nil
	case nat != nil:
		return Datapath{}, &ErrKernel{What: "address translation in nftables, which Services and pods need", Module: "nft_chain_nat", Err: nat}
	case hasIPVS:
		return Datapath{Proxy: ProxyIPVS}, nil
	}
	return Datapath{Proxy: ProxyNftables}, nil
}

// Limits returns for users what does not work on the machine, "" if all does.
func (d Datapath) Limits() string {
	if d.Proxy != ProxyUserspace {
		return ""
	}
	const limits = "pods behind Services do not see client addresses, connections to Services drop when the daemon stops, " +
		"and pods isolated by a NetworkPolicy do not start here"
	if !d.NoNftables {
		return "the daemon itself forwards Services (--proxy-mode=userspace): " + limits
	}
	return "the kernel has no nftables (`modprobe nf_tables`), so the daemon itself forwards Services: " + limits +
		"; traffic from pods that leaves the cluster is not masqueraded, and the tunnel port accepts packets from any source"
}
