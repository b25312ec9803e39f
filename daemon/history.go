package daemon

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"time"

	"skein.dev/skein/api/history"
	"skein.dev/skein/api/member"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/mesh/keys"
)

// newHistoryMesh returns this peer's access to the metrics and logs of all machines. It asks
// their node APIs as the API server does.
func newHistoryMesh(b *base, view member.View, certs *keys.Certificates, late *latePeer) *history.Mesh {
	return &history.Mesh{
		Self: b.record.Name, View: view, Copies: b.History.Copies, Log: b.log.With("component", "history"),
		HasNode: late.hasNode,
		Transport: &http.Transport{
			DialTLSContext: nodeAPIDialer{view, certs, b.NodePort}.dialNodeAPI, DisableCompression: true, MaxIdleConnsPerHost: 4, IdleConnTimeout: 2 * history.CopyEvery,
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

// dialNodeAPI connects to the node API of the peer that address names as its host.
func (d nodeAPIDialer) dialNodeAPI(ctx context.Context, network, address string) (net.Conn, error) {
	name, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	machine := member.Find(d.view.Peers(), name)
	if machine == nil || len(machine.Addresses) == 0 {
		return nil, fmt.Errorf("unknown peer %s", name)
	}
	dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: 3 * time.Second}, Config: asClient(d.certs, identity.UseKubeletClient)}
	dialer.Config.RootCAs = d.certs.Keyring.Trusted(identity.Serving).Pool()
	return dialer.DialContext(ctx, network, netip.AddrPortFrom(machine.Addresses[0], uint16(d.port)).String())
}
