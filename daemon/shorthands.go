package daemon

import (
	"io"
	"log/slog"
	"net/netip"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/role"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/hostaddr"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/host/teardown"
	"skein.dev/skein/internal/mesh/roster"
)

// The components' adapters call these by short names.

func newLogger(w io.Writer, level string) (*slog.Logger, error) { return parts.NewLogger(w, level) }

func machineAddresses() ([]netip.Addr, error) { return hostaddr.List() }

func findOfFamily(all []netip.Addr, like netip.Addr) netip.Addr {
	return hostaddr.FindOfFamily(all, like)
}

const (
	volumesDir  = datadir.VolumesDir
	registryDir = datadir.RegistryDir
)

func joinSome(names []string) string { return teardown.JoinSome(names) }

// settings are the cluster-wide settings.
type settings struct{ datadir.Settings }

func (s settings) dnsAddresses() []netip.Addr { return s.DNSAddresses() }

// record has what the standby needs of [datadir.Record].
type record struct {
	Name     member.Name
	Settings settings
}

func loadRecord(dataDir string) (*record, error) {
	r, err := datadir.LoadRecord(dataDir)
	if err != nil {
		return nil, err
	}
	return &record{r.Name, settings{r.Settings}}, nil
}

const (
	statusWithin = roster.StatusWithin
	asOfAny      = "0" // the resource version of a read that any replica may answer
)

var errUnknownPeer = roster.ErrUnknownPeer

func rolesOf(p *v1alpha1.Peer) []role.Name { return roster.RolesOf(p) }

func dialAddress(p *v1alpha1.Peer, seen member.Peer) string { return roster.DialAddress(p, seen) }

// membership is the peer's roster. Its own methods may be taken as values before the roster is made.
type membership struct{ *roster.Roster }

func (m *membership) listPeers() []*v1alpha1.Peer                   { return m.ListPeers() }
func (m *membership) findPeer(name string) *v1alpha1.Peer           { return m.FindPeer(name) }
func (m *membership) seenByGossip() map[member.ServerID]member.Peer { return m.SeenByGossip() }
func (m *membership) nodeAddresses() []netip.Addr                   { return m.NodeAddresses() }

func (m *membership) addressesWhere(is func(*v1alpha1.Peer) bool) []netip.Addr {
	return m.AddressesWhere(is)
}
