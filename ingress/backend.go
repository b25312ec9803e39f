package ingress

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/netip"
	"strconv"
	"strings"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/member"
	"skein.dev/skein/ingress/route"
)

// errNoEndpoint says that no pod of the service takes requests now.
var errNoEndpoint = errors.New("no pod of the service is ready")

const (
	dialTimeout = 3 * time.Second
	idleTimeout = 90 * time.Second
	// idlePerPod is how many connections to a pod are kept for the next requests.
	idlePerPod = 64
)

// backends asks the pods of services. A pod that takes no connection, or whose machine is dead, is
// passed over for the next one: what is sent to it has not begun.
type backends struct {
	services serviceSource
	machines *deadMachines
	pods     transports
	outside  transports // for Services of type ExternalName; the connections of one serve no other
	tell     tellFunc
}

// tellFunc tells the owner of a rule's Ingress, by an event, what became of a request.
type tellFunc func(r *route.Rule, reason, note string)

type transports struct {
	plain http.RoundTripper // HTTP/1.1, and HTTP/2 where the pod offers it by TLS
	http2 http.RoundTripper // HTTP/2 without TLS, for gRPC
}

func newBackends(services serviceSource, machines *deadMachines, isInside func(netip.Addr) bool, tell tellFunc) *backends {
	dialer := net.Dialer{Timeout: dialTimeout, KeepAlive: 30 * time.Second}
	outside := dialer
	outside.Control = func(_, address string, _ syscall.RawConn) error {
		return checkOutside(address, func(a netip.Addr) bool { return isInside(a) || services.hasAddress(a) })
	}
	return &backends{services: services, machines: machines, pods: newTransports(&dialer), outside: newTransports(&outside), tell: tell}
}

func newTransports(dialer *net.Dialer) transports {
	base := func() *http.Transport {
		return &http.Transport{
			DialContext:     dialer.DialContext,
			IdleConnTimeout: idleTimeout, MaxIdleConnsPerHost: idlePerPod, TLSHandshakeTimeout: dialTimeout,
			DisableCompression: true, ForceAttemptHTTP2: true,
			// Pods have certificates of their own making; the way to them is the pod network.
			TLSClientConfig: &tls.Config{InsecureSkipVerify: true, MinVersion: tls.VersionTLS12}, //nolint:gosec // as ingress-nginx has it by default
		}
	}
	h2 := base()
	h2.Protocols = &http.Protocols{}
	h2.Protocols.SetUnencryptedHTTP2(true)
	h2.Protocols.SetHTTP2(true)
	return transports{plain: base(), http2: h2}
}

// RoundTrip implements http.RoundTripper for requests whose context has their call. The proxy
// closes the request's body: the client may go on to send it long after the pod has begun to answer.
func (b *backends) RoundTrip(r *http.Request) (*http.Response, error) {
	c := findCall(r.Context())
	if c == nil {
		return nil, errors.New("request without a rule")
	}
	rule := c.Rule
	body := r.Body
	all, outside, err := b.services.findEndpoints(rule)
	to := b.pods
	if outside {
		to = b.outside
	}
	rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	if n := findPod(r, rule.Options.Cookie, all); n > 0 {
		all[0], all[n] = all[n], all[0]
	}
	if err == nil {
		err = errNoEndpoint
	}
	for _, at := range all {
		if b.machines.isDead(at.machine) {
			continue
		}
		// Before there is a connection another pod may still be asked.
		sent := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { b.machines.noteCall(r.Context(), c, at.machine) }}
		try := r.Clone(httptrace.WithClientTrace(r.Context(), sent))
		if body != nil {
			try.Body = io.NopCloser(body) // a transport closes it when it fails
		}
		try.URL.Scheme, try.URL.Host = "http", at.address
		transport := to.plain
		switch cmp.Or(rule.Options.Protocol, at.protocol) {
		case "HTTPS", "GRPCS":
			try.URL.Scheme = "https"
		case "GRPC":
			transport = to.http2
		}
		var resp *http.Response
		if resp, err = transport.RoundTrip(try); err == nil {
			setCORS(resp.Header, r, rule.Options.CORS)
			if c := rule.Options.Cookie; c.Name != "" && findPod(r, c, []endpoint{at}) < 0 {
				resp.Header.Add("Set-Cookie", newCookie(r, c, at.address).String())
			}
			return resp, nil
		}
		var dial *net.OpError
		if r.Context().Err() != nil || !errors.As(err, &dial) || dial.Op != "dial" {
			return nil, err //nolint:wrapcheck // the proxy looks at it
		}
		if dial.Timeout() && !outside {
			b.tellSilent(rule, at)
		}
	}
	for _, refused := range []error{errInside, errIsolated} {
		if errors.Is(err, refused) {
			b.tell(rule, "ExternalNameRefused", fmt.Sprintf("Service %s is of type ExternalName: %v", rule.Service.Name, refused))
		}
	}
	return nil, fmt.Errorf("%s port %s: %w", rule.Service, nameOfPort(rule), err)
}

// tellSilent tells of a pod that does not refuse a connection, but says nothing, where a NetworkPolicy
// may be the reason: only the pod's own machine is let through unasked, so that an Ingress works by
// one machine and not by the next.
func (b *backends) tellSilent(r *route.Rule, at endpoint) {
	if policies, _ := b.services.policies.NetworkPolicies(r.Service.Namespace).List(labels.Everything()); len(policies) > 0 { // an informer's lister does not fail
		b.tell(r, "PodNotReached", fmt.Sprintf("Pod %s of service %s does not answer. If a NetworkPolicy isolates it, that must allow the addresses of all machines, by ipBlock", at.address, r.Service.Name))
	}
}

func nameOfPort(r *route.Rule) string {
	if r.Port.Name != "" {
		return r.Port.Name
	}
	return strconv.Itoa(int(r.Port.Number))
}

// endpoint is where a pod takes requests.
type endpoint struct {
	address  string               // host:port
	protocol string               // as Options have it; empty: the Service does not say
	machine  member.Name          // empty: not known
	pod      types.NamespacedName // empty: it is none
}

// listEndpoints returns the pods behind a port of a service: those that are ready, else those that
// end and still serve.
func (s serviceSource) listEndpoints(svc *corev1.Service, to networkingv1.ServiceBackendPort) []endpoint {
	if svc.Spec.Type == corev1.ServiceTypeExternalName {
		return nil
	}
	port := findPort(svc, to)
	if port == nil {
		return nil
	}
	all, err := component.Slices(s.slices, svc.Namespace+"/"+svc.Name)
	if err != nil {
		return nil // the index exists
	}
	var ready, ending []endpoint
	for _, slice := range all {
		number := findSlicePort(slice, port.Name)
		if number == "" || slice.AddressType == discoveryv1.AddressTypeFQDN {
			continue
		}
		for _, e := range slice.Endpoints {
			if len(e.Addresses) == 0 {
				continue
			}
			at := endpoint{address: net.JoinHostPort(e.Addresses[0], number), protocol: readProtocol(port), pod: findTarget(e.TargetRef)}
			if e.NodeName != nil {
				at.machine = member.Name(*e.NodeName)
			}
			if e.Conditions.Ready == nil || *e.Conditions.Ready {
				ready = append(ready, at)
			} else if e.Conditions.Serving != nil && *e.Conditions.Serving {
				ending = append(ending, at)
			}
		}
	}
	if len(ready) == 0 {
		return ending
	}
	return ready
}

// findPort returns the port of the service that a backend names; nil: it has none such.
func findPort(svc *corev1.Service, to networkingv1.ServiceBackendPort) *corev1.ServicePort {
	for i, p := range svc.Spec.Ports {
		if p.Protocol != corev1.ProtocolUDP && (to.Name != "" && p.Name == to.Name || to.Number != 0 && p.Port == to.Number) {
			return &svc.Spec.Ports[i]
		}
	}
	return nil
}

// readProtocol returns what a port says of how its pods are asked, by the names that Options have
// for that; empty: nothing.
func readProtocol(port *corev1.ServicePort) string {
	if port == nil || port.AppProtocol == nil {
		return ""
	}
	switch strings.ToLower(*port.AppProtocol) {
	case "https", "kubernetes.io/wss":
		return "HTTPS"
	case "kubernetes.io/h2c", "grpc": // KEP-3726
		return "GRPC"
	}
	return ""
}

func findSlicePort(s *discoveryv1.EndpointSlice, name string) string {
	for _, p := range s.Ports {
		if p.Port != nil && (p.Name == nil && name == "" || p.Name != nil && *p.Name == name) {
			return strconv.Itoa(int(*p.Port))
		}
	}
	return ""
}

// dropForeignUpgrades removes wishes for another protocol than WebSocket. The proxy would pass
// any on, and what follows then is past all rules.
func dropForeignUpgrades(h http.Header) {
	if u := h.Get("Upgrade"); u != "" && !strings.EqualFold(u, "websocket") {
		h.Del("Upgrade")
	}
}
