package datadir

import (
	"cmp"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"skein.dev/skein/api/fencing"
)

// DefaultNodePorts is upstream's range, also that of clusters from before there was a choice.
const DefaultNodePorts = "30000-32767"

// Settings are the cluster-wide settings, equal on all peers. The first peer is given
// them; a peer that joins gets them with its certificates.
type Settings struct {
	ClusterCIDRs  []netip.Prefix `json:"clusterCIDRs"`
	ServiceCIDRs  []netip.Prefix `json:"serviceCIDRs"`
	ClusterDomain string         `json:"clusterDomain"`
	Overlay       string         `json:"overlay,omitempty"`
	// FencingTime is a duration; empty in clusters from before there was one: the default.
	FencingTime string `json:"fencingTime,omitempty"`
	// NodePorts is their range; empty likewise.
	NodePorts string `json:"nodePorts,omitempty"`
}

// LeaseTime is for how long the lease of pods that must not run twice is valid.
func (s Settings) LeaseTime() time.Duration {
	d, err := time.ParseDuration(s.FencingTime)
	if err != nil {
		return fencing.DefaultTime
	}
	return d
}

// DNSAddresses are the cluster DNS's: the tenth of each service range.
func (s Settings) DNSAddresses() []netip.Addr { return nthOfEach(s.ServiceCIDRs, 10) }

// APIAddresses returns the ClusterIPs of the Service default/kubernetes: the first of each range.
func (s Settings) APIAddresses() []netip.Addr { return nthOfEach(s.ServiceCIDRs, 1) }

// Encode returns the settings by the names of their flags, as joiners and backups get them.
func (s Settings) Encode() map[string]string {
	return map[string]string{
		"cluster-cidr":   joinPrefixes(s.ClusterCIDRs),
		"service-cidr":   joinPrefixes(s.ServiceCIDRs),
		"cluster-domain": s.ClusterDomain,
		"overlay":        s.Overlay,
		"fencing-time":   s.LeaseTime().String(),

		"service-node-port-range": cmp.Or(s.NodePorts, DefaultNodePorts),
	}
}

func nthOfEach(ranges []netip.Prefix, n int) []netip.Addr {
	var addrs []netip.Addr
	for _, r := range ranges {
		a := r.Masked().Addr()
		for range n {
			a = a.Next()
		}
		addrs = append(addrs, a)
	}
	return addrs
}

// DecodeSettings reads what [Settings.Encode] returns.
func DecodeSettings(m map[string]string) (s Settings, err error) {
	for key, into := range map[string]*[]netip.Prefix{"cluster-cidr": &s.ClusterCIDRs, "service-cidr": &s.ServiceCIDRs} {
		for text := range strings.SplitSeq(m[key], ",") {
			p, err := netip.ParsePrefix(text)
			if err != nil {
				return Settings{}, fmt.Errorf("setting %s: %w", key, err)
			}
			*into = append(*into, p)
		}
	}
	s.ClusterDomain, s.Overlay, s.FencingTime = m["cluster-domain"], m["overlay"], m["fencing-time"]
	s.NodePorts = m["service-node-port-range"]
	return s, nil
}

func joinPrefixes(all []netip.Prefix) string {
	texts := make([]string, len(all))
	for i, p := range all {
		texts[i] = p.String()
	}
	return strings.Join(texts, ",")
}
