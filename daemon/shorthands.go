package daemon

import (
	"io"
	"log/slog"
	"net/netip"

	"skein.dev/skein/api/member"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/hostaddr"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/host/teardown"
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
