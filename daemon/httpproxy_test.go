package daemon_test

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"skein.dev/skein/daemon"
	"skein.dev/skein/internal/noproxy/noproxytest"
)

func TestPeersDoNotCallEachOtherThroughTheProxy(t *testing.T) {
	noproxytest.Run(t, "registry.example", func(proxy *noproxytest.Proxy) {
		first, second, third := apiOnly(t, "first"), apiOnly(t, "second"), apiOnly(t, "third")
		for i, p := range []*apiPeer{first, second, third} {
			p.config.Addresses = []netip.Addr{netip.AddrFrom4([4]byte{192, 0, 2, byte(1 + i)})}
		}
		first.run(found)
		second.join(first)
		third.join(first)
		first.eventually("three voters", func() bool { return len(first.status().Store.Voters) == 3 })
		for _, want := range []string{"registry.example", ".svc", ".cluster.local", "10.244.0.0/16", "10.96.0.0/16"} {
			if got := os.Getenv("NO_PROXY"); !slices.Contains(strings.Split(got, ","), want) {
				t.Errorf("the daemon has NO_PROXY=%s, without %s", got, want)
			}
		}
		if around, err := daemon.LookAround(t.Context(), second.config); err != nil || around.There == nil {
			t.Errorf("a command on a peer reaches no other: %v", err)
		}
		if err := third.lose("raft"); err == nil || !strings.Contains(err.Error(), "starting over") {
			t.Errorf("a peer without its data does not come back: %v", err)
		}
		if err := first.removeBy("third", true); err != nil {
			t.Errorf("remove a peer: %v", err)
		}
		if got := proxy.Hosts(); len(got) > 0 {
			t.Errorf("the proxy was asked for %q", got)
		}
	})
}

// post creates an object, and returns the refusal.
func (p *apiPeer) post(path, format string, args ...any) error {
	return p.client.Discovery().RESTClient().Post().AbsPath(path).SetHeader("Content-Type", "application/json").
		Body(fmt.Appendf(nil, format, args...)).Do(p.Context()).Error()
}

// The Service is in a range that is added while the daemon runs, which NO_PROXY cannot have.
func TestTheAPIServerUsesTheProxyOnlyForURLsOutsideTheCluster(t *testing.T) {
	noproxytest.Run(t, ".svc,exempt.example", func(proxy *noproxytest.Proxy) {
		var connections atomic.Int64
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(map[string]string{"asked": r.URL.Path})
		}))
		_ = server.Listener.Close()
		var err error
		if server.Listener, err = (&net.ListenConfig{}).Listen(t.Context(), "tcp", "10.112.0.9:443"); err != nil {
			t.Fatal(err)
		}
		server.Config.ConnState = func(net.Conn, http.ConnState) { connections.Add(1) }
		server.StartTLS()
		defer server.Close()
		p := apiOnly(t, "first")
		p.run(found)
		create := func(path, format string, args ...any) {
			p.eventually("a new object in "+path, func() bool { return p.post(path, format, args...) == nil })
		}
		create("/apis/networking.k8s.io/v1/servicecidrs", `{"metadata":{"name":"more"},"spec":{"cidrs":["10.112.0.0/24"]}}`)
		create("/api/v1/namespaces/default/services", `{"metadata":{"name":"inside"},"spec":{"clusterIP":"10.112.0.9","ports":[{"port":443}]}}`)
		create("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", `{"metadata":{"name":"inside","labels":{"kubernetes.io/service-name":"inside"}},
			"addressType":"IPv4","ports":[{"name":"","port":443}],"endpoints":[{"addresses":["10.244.0.9"],"conditions":{"ready":true}}]}`)

		const hook = `{"name":"%s.skein.dev","clientConfig":%s,"failurePolicy":"Ignore","sideEffects":"None","admissionReviewVersions":["v1"],
			"rules":[{"operations":["CREATE"],"apiGroups":[""],"apiVersions":["v1"],"resources":["secrets"]}]}`
		create("/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations", `{"metadata":{"name":"all"},"webhooks":[`+hook+","+hook+","+hook+"]}",
			"inside", `{"service":{"namespace":"default","name":"inside"}}`, "outside", `{"url":"https://outside.example"}`, "exempt", `{"url":"https://exempt.example"}`)
		p.eventually("the webhooks are called", func() bool {
			return p.post("/api/v1/namespaces/default/secrets", `{"metadata":{"generateName":"s-"}}`) == nil && len(proxy.Hosts()) > 0
		})
		if connections.Load() == 0 {
			t.Fatalf("the webhook behind the Service was not called; the proxy was asked for %q", proxy.Hosts())
		}

		create("/apis/apiregistration.k8s.io/v1/apiservices", `{"metadata":{"name":"v1.more.skein.dev"},"spec":{"group":"more.skein.dev","version":"v1",
			"groupPriorityMinimum":100,"versionPriority":100,"insecureSkipTLSVerify":true,"service":{"namespace":"default","name":"inside"}}}`)
		p.eventually("the aggregated API answers", func() bool {
			raw, _ := p.client.Discovery().RESTClient().Get().AbsPath("/apis/more.skein.dev/v1/things").DoRaw(t.Context())
			return strings.Contains(string(raw), `"asked"`) || len(proxy.Hosts()) > 1
		})
		if got := proxy.Hosts(); !slices.Equal(got, []string{"outside.example"}) {
			t.Errorf("the proxy was asked for %q, want only outside.example", got)
		}
	})
}
