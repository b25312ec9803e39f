package cli

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"

	"skein.dev/skein/api/setting"
	"skein.dev/skein/identity"
)

// endpoint is the value of --endpoint: where clients reach the API, by a name or address that no peer need know.
type endpoint struct {
	host string
	port string // empty: the peers' own
}

// Type implements pflag.Value.
func (*endpoint) Type() string { return "host[:port]" }

// String implements pflag.Value.
func (e *endpoint) String() string {
	if e.port == "" {
		return e.host
	}
	return net.JoinHostPort(e.host, e.port)
}

// Set implements pflag.Value. It also takes the URL of the API.
func (e *endpoint) Set(text string) error {
	host, port := strings.TrimSuffix(strings.TrimPrefix(text, "https://"), "/"), ""
	if h, p, err := net.SplitHostPort(host); err == nil {
		if n, err := strconv.ParseUint(p, 10, 16); err != nil || n == 0 {
			return fmt.Errorf("want a port between 1 and 65535 in place of %q", p)
		}
		host, port = h, p
	}
	sans, err := setting.ParseSANs(host)
	if err != nil || len(sans) != 1 || strings.HasPrefix(sans[0], "*") {
		return fmt.Errorf("%q is not one DNS name or IP address, such as api.example.com", host)
	}
	e.host, e.port = sans[0], port
	return nil
}

// addEndpoint makes e the current context of out, which has those of the peers. Where the setting tls-san
// lacks its host, or the user may not read that, clients check a name that every API server has.
func (c Config) addEndpoint(ctx context.Context, out *identity.Kubeconfig, e endpoint) {
	for _, peer := range out.Endpoints {
		if e.port == "" && peer.Name == out.Current {
			_, e.port, _ = net.SplitHostPort(strings.TrimPrefix(peer.Server, "https://")) // it was joined just now
		}
	}
	added := identity.Endpoint{Name: e.String(), Server: "https://" + e.String(), TLSName: "kubernetes"}
	var list setting.List
	_ = c.askMesh(ctx, meshRequest{verb: "GET", path: setting.Path, what: "list settings"}, &list) // the kubeconfig works without
	for _, s := range list.Settings {
		if s.Name != setting.TLSSAN {
			continue
		}
		sans, _ := setting.ParseSANs(s.Value) // the server has checked it
		if _, ok := sans.Match(e.host); ok {
			added.TLSName = ""
			break
		}
		_, _ = fmt.Fprintf(c.Streams.ErrOut, "The setting tls-san does not include %s, so the kubeconfig sets tls-server-name. For clients that ignore that field:\n  skein setting change tls-san '%s'\n",
			e.host, sans.With(setting.SANs{e.host}))
	}
	out.Endpoints, out.Current = append(out.Endpoints, added), added.Name
}
