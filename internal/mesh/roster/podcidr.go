package roster

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"net/netip"
	"strconv"
	"strings"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/store"
)

const (
	// PodCIDRSetting is the joiner's own ranges in the bundle's settings.
	PodCIDRSetting = "pod-cidr"
	// PodCIDRKeys are one key for each taken slot, its value the peer's name.
	PodCIDRKeys = "/skein/podcidr/"
)

var errCIDRsExhausted = errors.New("all pod ranges of the cluster are taken")

// NthPodCIDRs is slot n of each cluster range.
func NthPodCIDRs(cluster []netip.Prefix, n uint64) ([]netip.Prefix, error) {
	var out []netip.Prefix
	for _, c := range cluster {
		p, err := nthSubnet(c.Masked(), podPrefix(c.Addr()), n)
		if err != nil {
			return nil, err
		}
		out = append(out, p)
	}
	return out, nil
}

// nthSubnet is the n-th prefix of the given length within p.
func nthSubnet(p netip.Prefix, length int, n uint64) (netip.Prefix, error) {
	room := length - p.Bits()
	if room < 0 || bits.Len64(n) > room {
		return netip.Prefix{}, fmt.Errorf("%s, slot %d: %w", p, n, errCIDRsExhausted)
	}
	raw := p.Addr().AsSlice()
	// The slot's bits end where the new prefix ends; both lengths are whole
	// within the first 64 bits, which is all that cluster ranges use.
	head := make([]byte, 8)
	copy(head, raw)
	shifted := binary.BigEndian.Uint64(head) | n<<(64-length)
	binary.BigEndian.PutUint64(head, shifted)
	copy(raw, head)
	addr, _ := netip.AddrFromSlice(raw)
	return netip.PrefixFrom(addr, length), nil
}

// findSlot returns the slot whose ranges are used, 0 if none is.
func findSlot(cluster, used []netip.Prefix) uint64 {
	if len(cluster) == 0 || len(used) == 0 {
		return 0
	}
	head := func(a netip.Addr) uint64 { return binary.BigEndian.Uint64(append(a.AsSlice(), make([]byte, 8)...)) }
	return (head(used[0].Addr()) - head(cluster[0].Masked().Addr())) >> (64 - podPrefix(cluster[0].Addr()))
}

// ClaimPodCIDRs takes a slot of the cluster's pod ranges for name, or returns the one
// name has: that of the ranges in used if it is free, else the first that is. The claim
// is a guarded key, so that no two peers get the same however they race.
func ClaimPodCIDRs(ctx context.Context, s store.Store, cluster []netip.Prefix, name member.Name, used ...netip.Prefix) ([]netip.Prefix, error) {
	for {
		view, err := s.Current(ctx)
		if err != nil {
			return nil, fmt.Errorf("claim pod range: %w", err)
		}
		taken := map[uint64]bool{}
		for e := range view.Ascend(PodCIDRKeys, PodCIDRKeys) {
			slot, err := strconv.ParseUint(strings.TrimPrefix(e.Key, PodCIDRKeys), 10, 64)
			if err != nil {
				continue
			}
			if string(e.Value) == string(name) {
				return NthPodCIDRs(cluster, slot)
			}
			taken[slot] = true
		}
		slot := findSlot(cluster, used)
		if taken[slot] {
			slot = 0
		}
		for taken[slot] {
			slot++
		}
		ranges, err := NthPodCIDRs(cluster, slot)
		if err != nil {
			return nil, err
		}
		key := PodCIDRKeys + strconv.FormatUint(slot, 10)
		result, err := s.Propose(ctx, store.Txn{
			Compare: []store.Compare{{Key: key}},
			Ops:     []store.Op{{Key: key, Value: []byte(name)}},
		})
		if err != nil {
			return nil, fmt.Errorf("claim pod range: %w", err)
		}
		if result.Succeeded {
			return ranges, nil
		}
	}
}

// ReleasePodCIDRs gives back the slot of a peer that has left.
func ReleasePodCIDRs(ctx context.Context, s store.Store, name member.Name) error {
	for e := range s.Local().Ascend(PodCIDRKeys, PodCIDRKeys) {
		if string(e.Value) != string(name) {
			continue
		}
		if _, err := s.Propose(ctx, store.Txn{
			Compare: []store.Compare{{Key: e.Key, ModRevision: e.ModRevision}},
			Ops:     []store.Op{{Key: e.Key, Delete: true}},
		}); err != nil {
			return fmt.Errorf("release pod range: %w", err)
		}
	}
	return nil
}

// ParsePrefixes reads the value of [PodCIDRSetting].
func ParsePrefixes(text string) ([]netip.Prefix, error) {
	var out []netip.Prefix
	for one := range strings.SplitSeq(text, ",") {
		p, err := netip.ParsePrefix(one)
		if err != nil {
			return nil, fmt.Errorf("pod range: %w", err)
		}
		out = append(out, p)
	}
	return out, nil
}

// podPrefix returns the prefix length of a peer's pod range: /24 with 256 addresses for
// IPv4, /64 for IPv6.
func podPrefix(a netip.Addr) int {
	if a.Is4() {
		return 24
	}
	return 64
}
