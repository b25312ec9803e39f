package noproxy

import (
	"net/http"
	"net/url"

	"k8s.io/client-go/rest"
)

// Bypass has clients of cfg connect to their server directly, and returns cfg. Peers join and
// move while a process runs, so no list in its environment could name them.
func Bypass(cfg *rest.Config) *rest.Config {
	if cfg.Proxy != nil || !isServerProxied(cfg) {
		return cfg
	}
	cfg.Proxy = func(*http.Request) (*url.URL, error) { return nil, nil } // net/http's way to say "no proxy"
	// client-go shares no transport that has a Proxy. A loop that makes a client for each
	// request would pile up idle connections.
	cfg.Wrap(func(next http.RoundTripper) http.RoundTripper { return closingTransport{next} })
	return cfg
}

// ForPeer returns a copy of cfg for another peer of the same cluster, at host:port. If cfg reaches its own
// server directly, as on a peer, so does the copy. A user who needs the proxy for one peer keeps it for all.
func ForPeer(cfg *rest.Config, address string) *rest.Config {
	other := rest.CopyConfig(cfg)
	other.Host = "https://" + address
	if isServerProxied(cfg) {
		return other
	}
	return Bypass(other)
}

func isServerProxied(cfg *rest.Config) bool {
	server, _, err := rest.DefaultServerUrlFor(cfg)
	return err == nil && isProxied(server)
}

// isProxied reports whether the environment would keep a request for u from going there directly.
func isProxied(u *url.URL) bool {
	via, err := http.ProxyFromEnvironment(&http.Request{URL: u})
	return via != nil || err != nil
}

// closingTransport closes the connection of each request when that is over.
type closingTransport struct{ next http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (t closingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Close = true
	return t.next.RoundTrip(r)
}

// WrappedRoundTripper lets client-go find the transport below.
func (t closingTransport) WrappedRoundTripper() http.RoundTripper { return t.next }
