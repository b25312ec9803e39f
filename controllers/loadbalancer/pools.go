package loadbalancer

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"go4.org/netipx"
	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/api/addresspool"
	"skein.dev/skein/internal/portgrant"
)

// poolCluster is what the choice of a pool's address depends on.
type poolCluster struct {
	pools    []addresspool.Pool
	holders  map[netip.Addr][]*corev1.Service // by their addresses
	machines map[netip.Addr]bool              // the machines' own addresses, which no service gets from a pool
}

func newPoolCluster(pools []addresspool.Pool, services []*corev1.Service, nodes []*corev1.Node) poolCluster {
	c := poolCluster{pools: pools, holders: map[netip.Addr][]*corev1.Service{}, machines: map[netip.Addr]bool{}}
	for _, s := range services {
		for _, a := range addresspool.Addresses(s) {
			c.holders[a] = append(c.holders[a], s)
		}
	}
	for _, n := range nodes {
		for _, text := range n.Status.Addresses {
			if a, err := netip.ParseAddr(text.Address); err == nil {
				c.machines[a] = true
			}
		}
	}
	return c
}

// usesPool reports whether the service gets its addresses from pools and not those of machines:
// it asks for that, or there are pools for services that do not ask.
func usesPool(svc *corev1.Service, pools []addresspool.Pool) bool {
	if r := readRequest(svc, pools); r.pool != "" || r.addresses != "" {
		return true
	}
	if svc.Spec.LoadBalancerIP != "" { // it may also be a machine's
		a, err := netip.ParseAddr(svc.Spec.LoadBalancerIP)
		_, ok := addresspool.Find(pools, a)
		return err == nil && ok
	}
	return slices.ContainsFunc(pools, func(p addresspool.Pool) bool { return p.AssignsItself() && p.Serves(svc.Namespace) })
}

// allocateAddresses returns the service's addresses from pools. why says why it does not get what it asks for.
// While only MetalLB's annotations cannot be met it keeps those that it has, which an earlier version may have given it.
func allocateAddresses(svc *corev1.Service, c poolCluster) (out []netip.Addr, why string) {
	out, why = allocateAsAsked(svc, c)
	if has := addresspool.Addresses(svc); why != "" && len(has) > 0 {
		if kept, _ := allocateAsAsked(copyWithoutMetalLBWishes(svc), c); slices.Equal(kept, has) {
			return kept, why
		}
	}
	return out, why
}

// allocateAsAsked returns the service's addresses from pools, one of each of its families. It
// keeps those that it has while it may. why says why there is none, or not all that it needs.
func allocateAsAsked(svc *corev1.Service, c poolCluster) (out []netip.Addr, why string) {
	wishes, err := parseWishes(cmp.Or(readRequest(svc, c.pools).addresses, svc.Spec.LoadBalancerIP))
	if err != nil {
		return nil, err.Error()
	}
	for _, family := range svc.Spec.IPFamilies {
		is4 := family == corev1.IPv4Protocol
		wish, _ := findFamily(wishes, is4)
		if len(wishes) > 0 && !wish.IsValid() {
			continue // it asks for the other family alone
		}
		a, reason := c.chooseAddress(svc, is4, wish)
		if reason != "" {
			why = reason
			continue
		}
		out = append(out, a)
	}
	strict := svc.Spec.IPFamilyPolicy != nil && *svc.Spec.IPFamilyPolicy == corev1.IPFamilyPolicyRequireDualStack
	switch {
	case len(out) == 0 && why == "":
		return nil, "it requests addresses of an IP family that is not in its ipFamilies"
	case len(out) == 0 || strict && why != "":
		return nil, why
	}
	return out, "" // that a pool has no addresses of the second family is no fault
}

func findFamily(all []netip.Addr, is4 bool) (netip.Addr, bool) {
	i := slices.IndexFunc(all, func(a netip.Addr) bool { return a.Is4() == is4 })
	if i < 0 {
		return netip.Addr{}, false
	}
	return all[i], true
}

// chooseAddress returns the address of one family: the one asked for, the one that the service
// has, or the first that is free.
func (c poolCluster) chooseAddress(svc *corev1.Service, is4 bool, wish netip.Addr) (_ netip.Addr, why string) {
	pools, why := c.listPools(svc, is4, wish)
	if why != "" {
		return netip.Addr{}, why
	}
	if wish.IsValid() {
		if why := c.whyTaken(svc, wish); why != "" {
			return netip.Addr{}, fmt.Sprintf("%s %s", wish, why)
		}
		return wish, ""
	}
	if has, ok := findFamily(addresspool.Addresses(svc), is4); ok && c.whyTaken(svc, has) == "" {
		if _, ok := addresspool.Find(pools, has); ok {
			return has, ""
		}
	}
	var names []string
	for _, p := range pools {
		for _, r := range p.Ranges {
			if r.From().Is4() != is4 {
				continue
			}
			for a := r.From(); r.Contains(a); a = a.Next() {
				if !isAwkward(a) && c.whyTaken(svc, a) == "" {
					return a, ""
				}
			}
		}
		names = append(names, p.Name)
	}
	return netip.Addr{}, "no address is free in " + strings.Join(names, ", ")
}

// listPools returns the pools that may give the service an address of the family.
func (c poolCluster) listPools(svc *corev1.Service, is4 bool, wish netip.Addr) (out []addresspool.Pool, why string) {
	family := corev1.IPv6Protocol
	if is4 {
		family = corev1.IPv4Protocol
	}
	named := readRequest(svc, c.pools).pool
	if named != "" && !slices.ContainsFunc(c.pools, func(p addresspool.Pool) bool { return p.Name == named }) {
		return nil, fmt.Sprintf("there is no address pool %s", named)
	}
	for _, p := range c.pools {
		has := slices.ContainsFunc(p.Ranges, func(r netipx.IPRange) bool { return r.From().Is4() == is4 })
		if !has || !p.Serves(svc.Namespace) || named != "" && p.Name != named ||
			wish.IsValid() && !p.Contains(wish) || named == "" && !wish.IsValid() && !p.AssignsItself() {
			continue
		}
		out = append(out, p)
	}
	switch {
	case len(out) > 0:
		return out, ""
	case wish.IsValid():
		return nil, fmt.Sprintf("none of the address pools available to it contains %s", wish)
	}
	return nil, fmt.Sprintf("none of the address pools available to it has %s addresses", family)
}

// whyTaken returns why the service cannot have an address, "" if it can.
func (c poolCluster) whyTaken(svc *corev1.Service, a netip.Addr) string {
	if c.machines[a] {
		return "is a machine's own address"
	}
	for _, o := range c.holders[a] {
		if o.UID == svc.UID {
			continue
		}
		why := whyNotShared(svc, o)
		if why == "" {
			continue
		}
		// Two have one that may not share it after an edit of either, or after a recovery.
		if slices.Contains(addresspool.Addresses(svc), a) && compareHolders(svc, o) < 0 {
			continue
		}
		if addresspool.SharingKey(svc) == "" {
			return fmt.Sprintf("is taken by %s/%s", o.Namespace, o.Name)
		}
		return fmt.Sprintf("is taken by %s/%s, and cannot be shared: %s", o.Namespace, o.Name, why)
	}
	return ""
}

// compareHolders orders two services with one address, first the one that keeps it: who asks for no new
// port, else who has had it for longer.
func compareHolders(a, b *corev1.Service) int {
	describe := func(svc *corev1.Service) (newPorts int, since time.Time) {
		g := portgrant.Read(svc)
		if g.IsZero() {
			return 0, svc.CreationTimestamp.Time
		}
		return min(1, len(svc.Spec.Ports)-len(g.Select(svc.Spec.Ports))), g.Since
	}
	newOfA, sinceA := describe(a)
	newOfB, sinceB := describe(b)
	return cmp.Or(cmp.Compare(newOfA, newOfB), sinceA.Compare(sinceB), compareAge(a, b))
}

// choosePoolGrant returns what is to be on record of a service that gets these addresses.
func choosePoolGrant(svc *corev1.Service, addresses []netip.Addr, now time.Time) portgrant.Grant {
	since := portgrant.Read(svc).Since
	switch {
	case len(addresses) == 0:
		return portgrant.Grant{}
	case !slices.Equal(addresses, addresspool.Addresses(svc)):
		since = now
	case since.IsZero(): // from a version that recorded no grants
		since = svc.CreationTimestamp.Time
	}
	return portgrant.New(portgrant.InPool, since, svc.Spec.Ports)
}

// whyNotShared returns why two services may not have one address, "" if they may: both want it, their ports
// differ, and one peer can answer for both. With externalTrafficPolicy Local that takes the same pods, as in MetalLB.
func whyNotShared(a, b *corev1.Service) string {
	if key := addresspool.SharingKey(a); key == "" || key != addresspool.SharingKey(b) {
		return "allow-shared-ip must have the same value on both"
	}
	if p := findSharedPort(a, b); p != nil {
		return fmt.Sprintf("both use port %d/%s", p.Port, p.Protocol)
	}
	local := corev1.ServiceExternalTrafficPolicyLocal
	haveSamePods := a.Namespace == b.Namespace && len(a.Spec.Selector) > 0 && maps.Equal(a.Spec.Selector, b.Spec.Selector)
	if (a.Spec.ExternalTrafficPolicy == local || b.Spec.ExternalTrafficPolicy == local) && !haveSamePods {
		return "with externalTrafficPolicy Local both need the same namespace and the same selector"
	}
	return ""
}

// isAwkward reports whether some devices take the address for that of a network or a broadcast.
// A service gets it only if it asks.
func isAwkward(a netip.Addr) bool {
	return a.Is4() && (a.As4()[3] == 0 || a.As4()[3] == 255)
}
