package network

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/network/ns"
)

// ProxyMode says what leads the connections to a machine's services to their backends.
type ProxyMode string

// The modes; but for the first they are named after their packages.
const (
	ProxyAuto      ProxyMode = "auto" // nftables where the kernel has it, else userspace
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
	return hint.Add(fmt.Errorf("proxy-mode %q: there is no such mode", m), "say auto, nftables, ipvs or userspace")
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
	var lacks error
	if err := ns.Fresh(func() error { lacks = tryNATTable(); return nil }); err != nil {
		return Datapath{}, err
	}
	// A machine that is short of something for a moment must not run without its filters.
	for _, passing := range []error{unix.ENOMEM, unix.ENOBUFS, unix.EMFILE, unix.ENFILE} {
		if errors.Is(lacks, passing) {
			return Datapath{}, fmt.Errorf("try nftables: %w", lacks)
		}
	}
	if lacks == nil && m != ProxyUserspace {
		return Datapath{Proxy: ProxyNftables}, nil
	}
	return Datapath{Proxy: ProxyUserspace, NoNftables: lacks != nil}, nil
}

// Limits returns for users what does not work on the machine, "" if all does.
func (d Datapath) Limits() string {
	if d.Proxy != ProxyUserspace {
		return ""
	}
	const limits = "pods behind Services do not see their clients' addresses, connections to Services end with the daemon, " +
		"and pods that a NetworkPolicy isolates do not start here"
	if !d.NoNftables {
		return "the daemon itself forwards Services (--proxy-mode=userspace): " + limits
	}
	return "the kernel has no nftables (`modprobe nf_tables`), so the daemon itself forwards Services: " + limits +
		"; pods are not masqueraded on their way out of the cluster, and the tunnel's port takes packets from anybody"
}
