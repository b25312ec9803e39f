package daemon

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/api/fencing"
	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/hostaddr"
	"skein.dev/skein/raftstore"
)

// GuardFile in the state directory is the guard's configuration: it is made for one run, and
// a full disk must not prevent that.
const GuardFile = "guard.json"

// The layout of the data directory. Each file or folder belongs to the part
// that is named like it.
const (
	recordFile = "peer.json"   // the peer's identity
	configFile = "config.yaml" // the flags it was made with
	keysDir    = "keys"        // package identity
	raftDir    = "raft"        // package raftstore
	kubeletDir = "kubelet"     // package kubelet
	networkDir = "network"     // package network
	volumesDir = "volumes"     // package localdisk
	// wireGuardKeyFile is not among the keys, which are replaced as a whole when the peer changes its class.
	wireGuardKeyFile = "wireguard.key"
	// GuardLog is what the guard says.
	GuardLog = "guard.log"
	// LogFile is the daemon's log.
	LogFile = "skein.log"
	// StandbyLog is the log of the standby, which answers DNS in the daemon's place.
	StandbyLog = "standby.log"
)

// settings are the cluster-wide settings, equal on all peers. The first peer is given
// them; a peer that joins gets them with its certificates.
type settings struct {
	ClusterCIDRs  []netip.Prefix `json:"clusterCIDRs"`
	ServiceCIDRs  []netip.Prefix `json:"serviceCIDRs"`
	ClusterDomain string         `json:"clusterDomain"`
	Overlay       string         `json:"overlay,omitempty"`
	// FencingTime is a duration; empty in clusters from before there was one: the default.
	FencingTime string `json:"fencingTime,omitempty"`
	// NodePorts is their range; empty likewise.
	NodePorts string `json:"nodePorts,omitempty"`
}

// sharedSettings returns those of c's settings that all peers share.
func (c Config) sharedSettings() settings {
	return settings{c.ClusterCIDRs, c.ServiceCIDRs, c.ClusterDomain, c.Overlay, c.FencingTime.String(), c.NodePorts}
}

// fencingTime is for how long the lease of pods that must not run twice is valid.
func (s settings) fencingTime() time.Duration {
	d, err := time.ParseDuration(s.FencingTime)
	if err != nil {
		return fencing.DefaultTime
	}
	return d
}

// overrideFlags puts the cluster-wide settings in the place of the peer's own flags.
func (s settings) overrideFlags(c *Config) {
	c.ClusterCIDRs, c.ServiceCIDRs, c.ClusterDomain, c.Overlay = s.ClusterCIDRs, s.ServiceCIDRs, s.ClusterDomain, s.Overlay
	c.FencingTime, c.NodePorts = s.fencingTime(), cmp.Or(s.NodePorts, defaultNodePorts)
}

// dnsAddresses are the cluster DNS's: the tenth of each service range.
func (s settings) dnsAddresses() []netip.Addr { return nthOfEach(s.ServiceCIDRs, 10) }

// apiAddresses returns the ClusterIPs of the Service default/kubernetes: the first of each range.
func (s settings) apiAddresses() []netip.Addr { return nthOfEach(s.ServiceCIDRs, 1) }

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

// record is the peer's identity and its last view of the others, in peer.json.
type record struct {
	Name     member.Name     `json:"name"`
	ServerID member.ServerID `json:"serverID"`
	// Next is the server that this peer is about to become: its data were lost,
	// and others may have been told of Next already.
	Next member.ServerID `json:"next,omitempty"`
	// Joins is the second cluster in which it is to be Next, while `skein recover --join` is under way.
	Joins *identity.Cluster `json:"joins,omitempty"`
	// First says that this peer made the cluster and bootstraps its log.
	First bool `json:"first,omitempty"`
	// Worker says that this machine has no replica and no keys of the mesh.
	Worker bool `json:"worker,omitempty"`
	// BehindNAT says that this worker goes by its address in the tunnel.
	BehindNAT bool `json:"behindNAT,omitempty"`
	// Addresses are those that the peer last went by, if it found them itself.
	Addresses []netip.Addr   `json:"addresses,omitempty"`
	Settings  settings       `json:"settings"`
	PodCIDRs  []netip.Prefix `json:"podCIDRs"`
	// VIP is the virtual address of the API as this peer last knew it.
	VIP netip.Addr `json:"vip,omitzero"`
	// SANs is the setting tls-san as this peer last knew it, and AddedSANs what its flag has added to that.
	SANs      setting.SANs `json:"sans,omitempty"`
	AddedSANs setting.SANs `json:"addedSANs,omitempty"`
	// Seeds are the other peers as this one last knew them.
	Seeds []identity.PeerAddress `json:"seeds,omitempty"`
}

// checkUnused fails if the data directory already holds a peer.
func checkUnused(dataDir string) error {
	old, err := loadRecord(dataDir)
	if errors.Is(err, fs.ErrNotExist) {
		return checkNoCollision(dataDir)
	}
	if err != nil {
		return err
	}
	if err := CheckMember(dataDir, old.Name); err != nil {
		return err
	}
	return hint.Add(
		fmt.Errorf("data directory %s: it already holds the peer %s", dataDir, old.Name),
		"`skein start` starts that peer again; `skein reset` removes it and all its data",
	)
}

func loadRecord(dataDir string) (*record, error) {
	path := filepath.Join(dataDir, recordFile)
	raw, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read peer: %w", err)
	}
	var r record
	if err := json.Unmarshal(raw, &r); err != nil {
		return nil, fmt.Errorf("read peer: decode %s: %w", path, err)
	}
	return &r, nil
}

// createFiles writes the record and the configuration; the record comes last,
// because it is what makes the directory a peer's.
func (r *record) createFiles(c Config) error {
	if c.foundAddresses {
		r.Addresses = c.Addresses
	}
	if !r.Worker {
		if err := raftstore.Create(filepath.Join(c.DataDir, raftDir), r.ServerID); err != nil {
			return err
		}
	}
	if err := c.Save(); err != nil {
		return err
	}
	return r.write(c.DataDir)
}

// Save writes the settings for [LoadConfig].
func (c Config) Save() error {
	if c.foundAddresses {
		c.Addresses = nil // they are found again at each start
	}
	fs := pflag.NewFlagSet("config", pflag.ContinueOnError)
	c.AddFlags(fs)
	return SaveFile(ConfigPath(c.DataDir), fs)
}

// chooseAddresses decides which addresses a peer goes by that finds them itself: those
// of its last run for as long as the machine has them, whatever others there
// are now.
func (r *record) chooseAddresses(c *Config) error {
	if !c.foundAddresses {
		return nil
	}
	machine, err := hostaddr.List()
	if err != nil {
		return err
	}
	if c.Addresses, err = hostaddr.Find(hostaddr.OfPeers(r.Seeds)...); err != nil {
		return err
	}
	if slices.Equal(r.Addresses, c.Addresses) {
		return nil
	}
	if len(r.Addresses) > 0 && !hostaddr.HasMoved(r.Addresses, c.Addresses, machine) {
		c.Addresses = r.Addresses
		return nil
	}
	r.Addresses = c.Addresses
	return r.write(c.DataDir)
}

// write replaces the record on disk. After a power cut it is the old or the new
// one: without any the peer does not start.
func (r *record) write(dataDir string) error {
	raw, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return fmt.Errorf("encode peer: %w", err)
	}
	if err := replaceFile(filepath.Join(dataDir, recordFile), raw); err != nil {
		return fmt.Errorf("write peer: %w", err)
	}
	return nil
}

// replaceFile writes a file that after a power cut is the old or the new one. One that has
// these data is left alone: a full disk must not keep a peer from starting, which makes
// room on it.
func replaceFile(path string, data []byte) error {
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, data) {
		return nil
	}
	return atomicfile.WriteSynced(path, data, 0o600)
}

// ConfigPath returns the file with the settings of the peer in dataDir.
func ConfigPath(dataDir string) string { return filepath.Join(dataDir, configFile) }

// keyringDir returns the directory of the peer's certificates and authorities.
func (c Config) keyringDir() identity.Dir { return identity.Dir(filepath.Join(c.DataDir, keysDir)) }

func (s settings) encode() map[string]string {
	return map[string]string{
		"cluster-cidr":   textSlice[netip.Prefix]{values: &s.ClusterCIDRs}.String(),
		"service-cidr":   textSlice[netip.Prefix]{values: &s.ServiceCIDRs}.String(),
		"cluster-domain": s.ClusterDomain,
		"overlay":        s.Overlay,
		"fencing-time":   s.fencingTime().String(),

		"service-node-port-range": cmp.Or(s.NodePorts, defaultNodePorts),
	}
}

func decodeSettings(m map[string]string) (s settings, err error) {
	for key, into := range map[string]*[]netip.Prefix{"cluster-cidr": &s.ClusterCIDRs, "service-cidr": &s.ServiceCIDRs} {
		for text := range strings.SplitSeq(m[key], ",") {
			p, err := netip.ParsePrefix(text)
			if err != nil {
				return settings{}, fmt.Errorf("setting %s: %w", key, err)
			}
			*into = append(*into, p)
		}
	}
	s.ClusterDomain, s.Overlay, s.FencingTime = m["cluster-domain"], m["overlay"], m["fencing-time"]
	s.NodePorts = m["service-node-port-range"]
	return s, nil
}
