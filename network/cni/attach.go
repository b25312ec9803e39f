package cni

import (
	"errors"
	"net/netip"
)

// Attach connects the network namespace at a path to the caller's exactly as [Add] connects a pod,
// but with addresses that the caller has chosen. They must be ones that the allocator never gives
// out. Nothing is written to disk, and the link ends with the namespace at the latest.
func Attach(o Owner, netns string, addrs []netip.Addr) error {
	p := vethPair{host: hostName(o), pod: o.Interface, netns: netns, addrs: addrs}
	if err := p.createLinks(); err != nil {
		return errors.Join(err, Detach(o))
	}
	return nil
}

// Detach undoes [Attach]. It succeeds if the link is gone already.
func Detach(o Owner) error { return removeLink(hostName(o)) }
