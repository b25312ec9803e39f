package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"path/filepath"

	"github.com/google/uuid"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/hostaddr"
	"skein.dev/skein/internal/lib/statefile"
	"skein.dev/skein/raftstore"
)

// Record is the peer's identity and its last view of the others, in peer.json.
type Record struct {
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
	Settings  Settings       `json:"settings"`
	PodCIDRs  []netip.Prefix `json:"podCIDRs"`
	// VIP is the virtual address of the API as this peer last knew it.
	VIP netip.Addr `json:"vip,omitzero"`
	// SANs is the setting tls-san as this peer last knew it, and AddedSANs what its flag has added to that.
	SANs      setting.SANs `json:"sans,omitempty"`
	AddedSANs setting.SANs `json:"addedSANs,omitempty"`
	// Seeds are the other peers as this one last knew them.
	Seeds []identity.PeerAddress `json:"seeds,omitempty"`
}

// CheckUnused fails if the data directory already holds a peer.
func CheckUnused(dataDir string) error {
	old, err := LoadRecord(dataDir)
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

// LoadRecord reads the record in dataDir; it fails with fs.ErrNotExist if there is none.
func LoadRecord(dataDir string) (*Record, error) {
	var r Record
	if err := statefile.Read(filepath.Join(dataDir, RecordFile), &r); err != nil {
		return nil, fmt.Errorf("read peer: %w", err)
	}
	return &r, nil
}

// CreateFiles writes the record and the configuration; the record comes last,
// because it is what makes the directory a peer's.
func (r *Record) CreateFiles(c Machine, saveConfig func() error) error {
	if c.FoundAddresses {
		r.Addresses = c.Addresses
	}
	if !r.Worker {
		if err := raftstore.Create(filepath.Join(c.DataDir, RaftDir), r.ServerID); err != nil {
			return err
		}
	}
	if err := saveConfig(); err != nil {
		return err
	}
	return r.Write(c.DataDir)
}

// ChooseAddresses returns the addresses of a peer that finds them itself, and saves them: those of its
// last run for as long as the machine has them, whatever others there are now.
func (r *Record) ChooseAddresses(dataDir string) ([]netip.Addr, error) {
	machine, err := hostaddr.List()
	if err != nil {
		return nil, err
	}
	found, err := hostaddr.Find(hostaddr.OfPeers(r.Seeds)...)
	if err != nil {
		return nil, err
	}
	if len(r.Addresses) > 0 && !hostaddr.HasMoved(r.Addresses, found, machine) {
		return r.Addresses, nil
	}
	r.Addresses = found
	return found, r.Write(dataDir)
}

// Write replaces the record on disk. After a power cut it is the old or the new
// one: without any the peer does not start.
func (r *Record) Write(dataDir string) error {
	if err := statefile.Write(filepath.Join(dataDir, RecordFile), r, statefile.Synced|statefile.IfChanged|statefile.Indented); err != nil {
		return fmt.Errorf("write peer: %w", err)
	}
	return nil
}

// ConfigPath returns the file with the settings of the peer in dataDir.
func ConfigPath(dataDir string) string { return filepath.Join(dataDir, configFile) }

// NewServerID returns an id that no server of the store has had.
func NewServerID() member.ServerID { return member.ServerID(uuid.NewString()) }

// DescribeMachine returns the names and addresses that the peer's certificates are valid for.
func (r *Record) DescribeMachine(addresses []netip.Addr) identity.Machine {
	return identity.Machine{
		Name: r.Name, ServerID: r.ServerID, Addresses: addresses,
		ServiceIPs: r.Settings.APIAddresses(), Domain: r.Settings.ClusterDomain, VIP: r.VIP, Names: r.SANs,
	}
}
