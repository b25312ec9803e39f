package gateway_test

import (
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"skein.dev/skein/ingress/gateway"
	"skein.dev/skein/ingress/gateway/gatewaytest"
)

// cluster has every Service and Secret but those named "missing", and no ConfigMap. Gateway a/gw has its address.
type cluster struct{}

func (cluster) Service(name types.NamespacedName) *corev1.Service {
	svc := &corev1.Service{Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Name: "web", Port: 80}}}}
	switch name.Name {
	case "missing":
		return nil
	case "gw-skein":
		svc.Labels = map[string]string{"app.kubernetes.io/managed-by": "ingress.skein.dev"}
		svc.OwnerReferences = []metav1.OwnerReference{{UID: "Gateway/a/gw", Controller: new(true)}}
		svc.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.1"}}
	}
	return svc
}

func (cluster) ConfigMap(types.NamespacedName) *corev1.ConfigMap { return nil }

func (cluster) Certificate(name types.NamespacedName) (*tls.Certificate, error) {
	if name.Name == "missing" {
		return nil, errors.New("it does not exist")
	}
	return &tls.Certificate{Certificate: [][]byte{[]byte(name.String())}}, nil
}

func (cluster) NamespaceLabels(name string) labels.Set { return labels.Set{"name": name} }

func translate(t *testing.T, text string) gateway.Plan {
	t.Helper()
	return gateway.Translate(gatewaytest.Parse(t, text), cluster{}, time.Unix(1, 0))
}

// listFaults returns the conditions of a plan that tell of a fault, as "name Type=Reason".
func listFaults(plan gateway.Plan) (out []string) {
	add := func(name string, all []metav1.Condition) {
		for _, c := range all {
			if c.Reason != c.Type && c.Reason != "Pending" && (c.Type != "Programmed" || c.Reason != "Invalid") {
				out = append(out, fmt.Sprintf("%s %s=%s", name, c.Type, c.Reason))
			}
		}
	}
	for _, u := range plan.Updates {
		switch o := u.Object.(type) {
		case *gatewayv1.Gateway:
			add(o.Name, o.Status.Conditions)
			for _, l := range o.Status.Listeners {
				add(o.Name+"/"+string(l.Name), l.Conditions)
			}
		case *gatewayv1.ListenerSet:
			add(o.Name, o.Status.Conditions)
		case *gatewayv1.HTTPRoute:
			for _, p := range o.Status.Parents {
				add(o.Name, p.Conditions)
			}
		case *gatewayv1.BackendTLSPolicy:
			for _, p := range o.Status.Ancestors {
				add(o.Name, p.Conditions)
			}
		}
	}
	return out
}

// lead returns the Service that a request to port 80 of the first Gateway goes to, or its status.
func lead(plan gateway.Plan, r *http.Request) string {
	for _, p := range plan.Gateways[0].Ports {
		if l := p.FindListener(r.Host); p.Number == 80 && l != nil && !l.Closed {
			rule := l.Table.Find(r.Host, r)
			if rule == nil {
				break
			}
			if b := rule.ChooseBackend(r, rand.IntN); b.Service.Name != "" {
				return b.Service.String()
			}
			return "500"
		}
	}
	return "404"
}

const open = `
Gateway a/gw: {gatewayClassName: skein, listeners: [{name: http, port: 80, protocol: HTTP, allowedRoutes: {namespaces: {from: All}}}]}`

func TestWhatCannotBeDoneIsToldAndLeadsNowhere(t *testing.T) {
	t.Parallel()
	const toOther = `
HTTPRoute a/r: {parentRefs: [{name: gw}], rules: [{backendRefs: [{name: web, namespace: b, port: 80}]}]}`
	const toWeb = `
HTTPRoute a/r: {parentRefs: [{name: gw}], rules: [{backendRefs: [{name: web, port: 80}]}]}`
	grant := func(from, to string) string {
		return "\nReferenceGrant b/g: {from: [{group: gateway.networking.k8s.io, " + from + "}], to: [{group: '', " + to + "}]}"
	}
	for _, c := range []struct {
		rule, objects, leads string
		faults               []string
	}{
		{"all is well", open + toWeb, "a/web", nil},
		{"another namespace's Service needs a grant", open + toOther, "500", []string{"r ResolvedRefs=RefNotPermitted"}},
		{"with it", open + toOther + grant("kind: HTTPRoute, namespace: a", "kind: Service"), "b/web", nil},
		{"not one for another kind", open + toOther + grant("kind: GRPCRoute, namespace: a", "kind: Service"), "500", []string{"r ResolvedRefs=RefNotPermitted"}},
		{"nor for another namespace", open + toOther + grant("kind: HTTPRoute, namespace: c", "kind: Service"), "500", []string{"r ResolvedRefs=RefNotPermitted"}},
		{"nor for another name", open + toOther + grant("kind: HTTPRoute, namespace: a", "kind: Service, name: db"), "500", []string{"r ResolvedRefs=RefNotPermitted"}},
		{"a status does not tell what another namespace lacks", open + strings.Replace(toOther, "web", "missing", 1), "500", []string{"r ResolvedRefs=RefNotPermitted"}},
		{"a Gateway is no backend", open + strings.Replace(toWeb, "web", "gw-skein", 1), "500", []string{"r ResolvedRefs=InvalidKind"}},
		{"by default only routes of the Gateway's namespace", `
Gateway a/gw: {gatewayClassName: skein, listeners: [{name: http, port: 80, protocol: HTTP}]}
HTTPRoute b/r: {parentRefs: [{name: gw, namespace: a}], rules: [{backendRefs: [{name: web, port: 80}]}]}`, "404", []string{"r Accepted=NotAllowedByListeners"}},
		{
			"a filter that is not known is not skipped", open + `
HTTPRoute a/r: {parentRefs: [{name: gw}], rules: [{filters: [{type: ExtensionRef, extensionRef: {name: login}}], backendRefs: [{name: web, port: 80}]}]}`,
			"500",
			[]string{"r ResolvedRefs=InvalidKind"},
		},
		{
			"a rule that cannot be read leaves the others", open + `
HTTPRoute a/r: {parentRefs: [{name: gw}], rules: [{matches: [{path: {type: RegularExpression, value: "(?!"}}]}, {backendRefs: [{name: web, port: 80}]}]}`,
			"a/web",
			[]string{"r PartiallyInvalid=UnsupportedValue"},
		},
		{
			"nothing goes without TLS to a backend whose policy is broken", open + toWeb + `
BackendTLSPolicy a/p: {targetRefs: [{kind: Service, name: web}], validation: {hostname: web, caCertificateRefs: [{kind: ConfigMap, name: missing}]}}`,
			"500",
			[]string{"p Accepted=NoValidCACertificate", "p ResolvedRefs=InvalidCACertificateRef"},
		},
		{
			"listeners in conflict do not leave their host to a wildcard", `
Gateway a/gw: {gatewayClassName: skein, listeners: [{name: all, port: 80, protocol: HTTP}, {name: x, port: 80, protocol: HTTP, hostname: shop.example}, {name: z, port: 80, protocol: HTTP, hostname: shop.example}]}` + toWeb,
			"404",
			[]string{
				"gw Accepted=ListenersNotValid", "gw/x Accepted=HostnameConflict", "gw/x Programmed=HostnameConflict", "gw/x Conflicted=HostnameConflict",
				"gw/z Accepted=HostnameConflict", "gw/z Programmed=HostnameConflict", "gw/z Conflicted=HostnameConflict",
			},
		},
		{
			"a ListenerSet needs the Gateway's leave", open + toWeb + `
ListenerSet b/set: {parentRef: {name: gw, namespace: a}, listeners: [{name: http, port: 80, protocol: HTTP, hostname: shop.example}]}`,
			"a/web",
			[]string{"set Accepted=NotAllowed", "set Programmed=NotAllowed"},
		},
		{"a listener that has lost its port takes none from others", `
Gateway a/gw: {gatewayClassName: skein, allowedListeners: {namespaces: {from: All}}, listeners: [{name: http, port: 80, protocol: HTTP}]}
ListenerSet a/set: {parentRef: {name: gw}, listeners: [{name: http, port: 80, protocol: HTTP, hostname: shop.example}, {name: tcp, port: 80, protocol: TCP}]}` +
			strings.Replace(toWeb, "name: gw", "name: set, kind: ListenerSet", 1), "a/web", nil},
		{"a Service of that name is not taken over", strings.Replace(open, "a/gw", "a/other", 1), "404", []string{"other Programmed=NoResources"}},
	} {
		plan := translate(t, c.objects)
		if got := lead(plan, httptest.NewRequest(http.MethodGet, "http://shop.example/", nil)); got != c.leads {
			t.Errorf("%s: a request goes to %s, want %s", c.rule, got, c.leads)
		}
		if diff := cmp.Diff(c.faults, listFaults(plan)); diff != "" {
			t.Errorf("%s: faults (-want +got):\n%s", c.rule, diff)
		}
	}
}

func TestTheMostSpecificMatchGetsTheRequest(t *testing.T) {
	t.Parallel()
	rule := func(match, to string) string {
		return "{matches: [" + match + "], backendRefs: [{name: " + to + ", port: 80}]}"
	}
	plan := translate(t, open+`
HTTPRoute a/old: {parentRefs: [{name: gw}], rules: [`+strings.Join([]string{
		rule("{}", "root"), rule("{path: {value: /api/}}", "api"), rule("{path: {type: Exact, value: /api}}", "exact"),
		rule("{path: {value: /api}, queryParams: [{name: v, value: '2'}]}", "query"), rule("{path: {value: /api}, headers: [{name: x-v, value: '2'}]}", "header"),
		rule("{path: {value: /api}, method: PUT}", "put"), rule("{path: {type: RegularExpression, value: '/api/v[0-9]'}}", "pattern"),
	}, ", ")+`]}
HTTPRoute a/young: {parentRefs: [{name: gw}], rules: [`+rule("{path: {value: /api}}", "thief")+`]}
HTTPRoute a/wild: {parentRefs: [{name: gw}], hostnames: ['*.example'], rules: [`+rule("{path: {value: /wild}}", "wild")+`]}
GRPCRoute a/calls: {parentRefs: [{name: gw}], hostnames: [rpc], rules: [`+strings.Join([]string{
		rule("{}", "any"), rule("{method: {method: Get}}", "method"), rule("{method: {service: s}}", "service"), rule("{method: {service: s, method: Put}}", "both"),
	}, ", ")+`]}`)
	for request, want := range map[string]string{
		"GET h/apix": "root", "GET h/api/x": "api", "GET h/api": "exact", "GET h/api/x?v=2": "query", "GET h/api/x?v=2 2": "header", "PUT h/api/x 2": "put",
		"GET h/api/v1": "pattern", "GET h/api/v1x": "api", "GET a.b.example/wild": "wild", "GET example/wild": "root", "GET a.example/api": "exact",
		"POST rpc/t/Put": "any", "POST rpc/t/Get": "method", "POST rpc/s/Get": "service", "POST rpc/s/Put": "both",
	} {
		parts := strings.Fields(request)
		r := httptest.NewRequest(parts[0], "http://"+parts[1], nil)
		r.Header["X-V"] = parts[2:]
		if got := lead(plan, r); got != "a/"+want {
			t.Errorf("%s goes to %s, want %s", request, got, want)
		}
	}
}

func TestAStatusIsWrittenOnceAndLeavesWhatOthersWrote(t *testing.T) {
	t.Parallel()
	all := gatewaytest.Parse(t, open+`
GatewayClass skein: {controllerName: skein.dev/gateway}
GatewayClass other: {controllerName: example.com/other}
Gateway a/foreign: {gatewayClassName: other, listeners: [{name: http, port: 80, protocol: HTTP}]}
HTTPRoute a/r: {parentRefs: [{name: foreign}, {name: gw}], rules: [{backendRefs: [{name: web, port: 80}]}]}`)
	r := all[len(all)-1].(*gatewayv1.HTTPRoute)
	r.Status.Parents = []gatewayv1.RouteParentStatus{
		{ParentRef: r.Spec.ParentRefs[0], ControllerName: "example.com/other"}, {ParentRef: gatewayv1.ParentReference{Name: "former"}, ControllerName: gateway.Controller},
	}
	first := gateway.Translate(all, cluster{}, time.Unix(1, 0))
	var written []string
	for _, u := range first.Updates {
		written = append(written, u.Object.GetName())
		all[slices.IndexFunc(all, func(o gateway.Object) bool { return o.GetUID() == u.Object.GetUID() })] = u.Object
	}
	if diff := cmp.Diff([]string{"skein", "r", "gw"}, written); diff != "" {
		t.Errorf("written (-want +got):\n%s", diff)
	}
	if got := all[len(all)-1].(*gatewayv1.HTTPRoute).Status.Parents; len(got) != 2 || got[0].ParentRef.Name != "foreign" || got[1].ParentRef.Name != "gw" {
		t.Errorf("parents in the status: %+v", got)
	}
	slices.Reverse(all)
	again := gateway.Translate(all, cluster{}, time.Unix(2, 0))
	if len(again.Updates) > 0 || again.Gateways[0].Version != first.Gateways[0].Version {
		t.Errorf("a second time there are %d updates, and version %s after %s", len(again.Updates), again.Gateways[0].Version, first.Gateways[0].Version)
	}
	all[0].SetGeneration(2)
	if next := gateway.Translate(all, cluster{}, time.Unix(3, 0)); next.Gateways[0].Version == first.Gateways[0].Version {
		t.Error("the version of the Gateway stays although its route has changed")
	}
}

func TestAGatewayWhoseProxiesCannotBeReadIsNotServed(t *testing.T) {
	t.Parallel()
	versions := map[string]bool{}
	for list, served := range map[string]bool{"10.0.0.0/8": true, "10.0.0.1": true, "cloudflare": false, "": false} {
		all := gatewaytest.Parse(t, "Gateway a/gw: {gatewayClassName: skein, listeners: [{name: http, port: 80, protocol: HTTP}]}")
		all[0].SetAnnotations(map[string]string{"mesh.skein.dev/trusted-proxies": list})
		plan := gateway.Translate(all, cluster{}, time.Unix(1, 0))
		g, faults := plan.Gateways[0], strings.Join(listFaults(plan), ", ")
		if (len(g.Ports) > 0) != served || strings.Contains(faults, "Accepted=InvalidParameters") == served || served && versions[g.Version] {
			t.Errorf("%q: %d ports, version %s, faults: %s", list, len(g.Ports), g.Version, faults)
		}
		versions[g.Version] = true
	}
}

func TestEveryGatewayHasANameForItsService(t *testing.T) {
	t.Parallel()
	seen := map[string]bool{}
	for _, name := range []string{"a.b", "a-b", "1st", strings.Repeat("x", 253), strings.Repeat("x", 252)} {
		got := gateway.NameService(name)
		if seen[got] || gateway.NameService(got) != got {
			t.Errorf("%s: %s is taken, or no name of a Service", name, got)
		}
		seen[got] = true
	}
}

// BenchmarkTranslate has a thousand routes on one Gateway.
func BenchmarkTranslate(b *testing.B) {
	var text strings.Builder
	text.WriteString(open)
	for i := range 1000 {
		fmt.Fprintf(&text, "\nHTTPRoute a/r%d: {parentRefs: [{name: gw}], hostnames: [h%d.example], rules: [{backendRefs: [{name: web, port: 80}]}]}", i, i)
	}
	all := gatewaytest.Parse(b, text.String())
	for b.Loop() {
		gateway.Translate(all, cluster{}, time.Unix(1, 0))
	}
}
