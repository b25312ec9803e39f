package noproxy_test

import (
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"k8s.io/client-go/rest"

	"skein.dev/skein/internal/noproxy"
	"skein.dev/skein/internal/noproxy/noproxytest"
)

func TestTheClusterIsAddedToTheExceptionsOfAProxy(t *testing.T) {
	const own = "localhost,127.0.0.1,::1,.svc,.clusterset.local,.k8s.home,10.244.0.0/16"
	cluster := noproxy.Cluster{Domain: "k8s.home", Ranges: []netip.Prefix{netip.MustParsePrefix("10.244.0.0/16")}}
	for name, row := range map[string]struct{ env, want []string }{
		"no proxy, no change": {[]string{"NO_PROXY=a", "HTTPS_PROXY="}, []string{"NO_PROXY=a", "HTTPS_PROXY="}},
		"both spellings":      {[]string{"https_proxy=p"}, []string{"https_proxy=p", "NO_PROXY=" + own, "no_proxy=" + own}},
		"the user's are kept": {[]string{"no_proxy=a, b", "HTTP_PROXY=p"}, []string{"HTTP_PROXY=p", "NO_PROXY=a,b," + own, "no_proxy=a,b," + own}},
		"each keeps its own":  {[]string{"HTTP_PROXY=p", "no_proxy=a", "NO_PROXY=b"}, []string{"HTTP_PROXY=p", "NO_PROXY=b," + own, "no_proxy=a," + own}},
		"a star stands alone": {[]string{"HTTP_PROXY=p", "NO_PROXY=*"}, []string{"HTTP_PROXY=p", "NO_PROXY=*", "no_proxy=*"}},
	} {
		once := cluster.ExtendEnv(row.env)
		if diff := cmp.Diff(row.want, once) + cmp.Diff(row.want, cluster.ExtendEnv(once)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

// serveEverywhere returns the port of a TLS server at all addresses.
func serveEverywhere(t *testing.T) string {
	t.Helper()
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	_ = server.Listener.Close()
	var err error
	if server.Listener, err = (&net.ListenConfig{}).Listen(t.Context(), "tcp", ":0"); err != nil {
		t.Fatal(err)
	}
	server.StartTLS()
	t.Cleanup(server.Close)
	return strconv.Itoa(int(netip.MustParseAddrPort(server.Listener.Addr().String()).Port()))
}

func get(t *testing.T, cfg *rest.Config) error {
	t.Helper()
	cfg.Insecure = true
	client, err := rest.HTTPClientFor(cfg)
	if err != nil {
		t.Fatal(err)
	}
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, cfg.Host, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

func TestOtherPeersAreReachedTheWayTheFirstIs(t *testing.T) {
	noproxytest.Run(t, "", func(proxy *noproxytest.Proxy) {
		port := serveEverywhere(t)
		if err := get(t, noproxy.ForPeer(&rest.Config{Host: "https://127.0.0.1:6443"}, "192.0.2.2:"+port)); err != nil {
			t.Errorf("from a peer: %v", err)
		}
		_ = get(t, noproxy.ForPeer(&rest.Config{Host: "https://192.0.2.1:6443"}, "192.0.2.3:"+port)) // the proxy refuses
		if got := proxy.Hosts(); !slices.Equal(got, []string{"192.0.2.3"}) {
			t.Errorf("the proxy was asked for %q, want only the peer of the user who needs it", got)
		}
	})
}

// hostResolver takes the name of a Service for its host.
type hostResolver string

func (port hostResolver) ResolveEndpoint(_, name string, _ int32) (*url.URL, error) {
	return &url.URL{Scheme: "https", Host: net.JoinHostPort(name, string(port))}, nil
}

func TestOnlyAnExternalNameOfAServiceGoesToTheProxy(t *testing.T) {
	noproxytest.Run(t, ".svc,10.96.0.0/16", func(proxy *noproxytest.Proxy) {
		plain := hostResolver(serveEverywhere(t))
		for _, host := range []string{"10.96.0.9", "10.112.0.9", "fd00::9", "outside.example"} {
			u, _ := plain.ResolveEndpoint("", host, 0)
			alias, _ := noproxy.AliasResolver{Resolver: plain}.ResolveEndpoint("", host, 0)
			for _, cfg := range []*rest.Config{{Host: u.String(), Proxy: noproxy.ForService}, {Host: alias.String(), Dial: noproxy.DialAlias}} {
				if err := get(t, cfg); (err != nil) != strings.HasSuffix(host, ".example") {
					t.Errorf("%s: got %v", cfg.Host, err)
				}
			}
		}
		if got := proxy.Hosts(); !slices.Equal(got, []string{"outside.example"}) {
			t.Errorf("the proxy was asked for %q, want only outside.example", got)
		}
	})
}
