package daemon

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"time"

	"github.com/spf13/pflag"

	"skein.dev/skein/api/history"
	"skein.dev/skein/api/member"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/mesh/keys"
	"skein.dev/skein/monitor/scrape"
	"skein.dev/skein/monitor/store"
)

// HistoryConfig says what a machine records of itself and its pods.
type HistoryConfig struct {
	Monitoring bool
	Logging    bool
	Copies     int // on how many machines that is kept

	MetricsRetention time.Duration
	MaxSeries        int // of all pods of the machine
}

func defaultHistoryConfig() HistoryConfig {
	return HistoryConfig{Monitoring: true, Logging: true, Copies: 2, MetricsRetention: store.DefaultRetention, MaxSeries: scrape.DefaultMaxSeries}
}

func (c *HistoryConfig) addFlags(fs *pflag.FlagSet) {
	fs.BoolVar(&c.Monitoring, "monitoring", c.Monitoring, "record the metrics of this machine and its pods, and answer PromQL for all machines")
	fs.DurationVar(&c.MetricsRetention, "monitoring-retention", c.MetricsRetention, "for how long metrics are kept, as far as 1 GiB holds them")
	fs.IntVar(&c.MaxSeries, "monitoring-max-series", c.MaxSeries, "how many series the pods of this machine may expose; a namespace half of them, a pod's port a quarter")
	fs.BoolVar(&c.Logging, "logging", c.Logging, "keep the logs of this machine's pods, also of deleted ones, and search those of all machines")
	fs.IntVar(&c.Copies, "history-copies", c.Copies, "on how many machines metrics and logs are kept: 2, or 1 (give it to every peer)")
}

func (c *HistoryConfig) checkFlags() error {
	if c.Copies != 1 && c.Copies != 2 {
		return fmt.Errorf("history-copies %d: must be 1 or 2", c.Copies)
	}
	if c.MetricsRetention < time.Hour {
		return fmt.Errorf("monitoring-retention %s: must be 1h or more", c.MetricsRetention)
	}
	if c.MaxSeries < 100 {
		return fmt.Errorf("monitoring-max-series %d: must be 100 or more", c.MaxSeries)
	}
	return nil
}

// newHistoryMesh returns this peer's access to the metrics and logs of all machines. It asks
// their node APIs as the API server does.
func (p *peer) newHistoryMesh() *history.Mesh {
	return &history.Mesh{
		Self: p.record.Name, View: p.pool, Copies: p.History.Copies, Log: p.log.With("component", "history"),
		HasNode: func(name member.Name) bool { return !p.membership.IsAPIOnly(string(name)) },
		Transport: &http.Transport{
			DialTLSContext: nodeAPIDialer{p.pool, p.certs, p.NodePort}.dial, DisableCompression: true, MaxIdleConnsPerHost: 4, IdleConnTimeout: 2 * history.CopyEvery,
			MaxResponseHeaderBytes: 16 << 10, // a worker is not trusted
		},
	}
}

// nodeAPIDialer reaches the node APIs of all machines.
type nodeAPIDialer struct {
	view  member.View
	certs *keys.Certificates
	port  int
}

// dial connects to the node API of the peer that address names as its host.
func (d nodeAPIDialer) dial(ctx context.Context, network, address string) (net.Conn, error) {
	name, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	machine := member.Find(d.view.Peers(), name)
	if machine == nil || len(machine.Addresses) == 0 {
		return nil, fmt.Errorf("no peer is called %s", name)
	}
	dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: 3 * time.Second}, Config: asClient(d.certs, identity.UseKubeletClient)}
	dialer.Config.RootCAs = d.certs.Keyring.Trusted(identity.Serving).Pool()
	return dialer.DialContext(ctx, network, netip.AddrPortFrom(machine.Addresses[0], uint16(d.port)).String())
}
