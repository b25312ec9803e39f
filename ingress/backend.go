package ingress

import (
	"cmp"
	"context"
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
	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/api/member"
)

// errNoEndpoint says that no pod of the service takes requests now.
var errNoEndpoint = errors.New("no pod of the service is ready")

// backends asks the pods of services. A pod that takes no connection, or whose machine is dead, is
// passed over for the next one: what is sent to it has not begun.
type backends struct {
	services serviceSource
	machines deadMachines
	mirrors  *mirrors
	pods     *way
	outside  *way // for Services of type ExternalName
	tell     tellFunc
}

// tellFunc tells the owner of a call's rule, by an event, what became of it.
type tellFunc func(c *call, reason, note string)

func newBackends(services serviceSource, isInside func(netip.Addr) bool, tell tellFunc) *backends {
	dialer := net.Dialer{Timeout: dialTimeout, KeepAlive: 30 * time.Second}
	outside := dialer
	outside.Control = func(_, address string, _ syscall.RawConn) error {
		return checkOutside(address, func(a netip.Addr) bool { return isInside(a) || services.hasAddress(a) })
	}
	return &backends{services: services, mirrors: newMirrors(), pods: newWay(&dialer), outside: newWay(&outside), tell: tell}
}

// RoundTrip implements http.RoundTripper for requests whose context has their call. The proxy
// closes the request's body: the client may go on to send it long after the pod has begun to answer.
func (b *backends) RoundTrip(r *http.Request) (resp *http.Response, err error) {
	ctx := r.Context()
	c := findCall(ctx)
	if c == nil {
		return nil, errors.New("request without a rule")
	}
	body, cookie := b.mirrors.copyRequest(r, c), c.Options.Cookie
	prefer := func(all []endpoint) int { return findPod(r, cookie, all) }
	err = b.tryEndpoints(ctx, c, "tcp", prefer, func(to *way, at endpoint) (err error) {
		// Before there is a connection another pod may still be asked.
		try := r.WithContext(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { b.machines.noteCall(ctx, c, at.machine) }}))
		if body != nil {
			try.Body = io.NopCloser(body) // a transport closes it when it fails
		}
		transport, scheme := to.chooseTransport(chooseProtocol(c.Options.Protocol, at.protocol), c.backend.TLS)
		try.URL = new(*r.URL)
		try.URL.Scheme, try.URL.Host, c.pod = scheme, at.address, at.address
		if resp, err = transport.RoundTrip(try); err == nil && cookie.Name != "" && findPod(r, cookie, []endpoint{at}) < 0 { //nolint:bodyclose // the proxy does
			resp.Header.Add("Set-Cookie", newCookie(r, cookie, at.address).String())
		}
		return err // the proxy looks at it
	})
	return resp, err
}

// chooseProtocol returns how a pod is asked, by what its rule and the port of its Service say.
func chooseProtocol(rule, port string) string {
	if rule == "GRPC" && port == "HTTPS" {
		return "GRPCS"
	}
	return cmp.Or(rule, port)
}

// tryEndpoints calls try with the endpoints of a call's backend, in random order, until it does not
// fail to dial. prefer, if set, may name the one to begin with.
func (b *backends) tryEndpoints(ctx context.Context, c *call, network string, prefer func([]endpoint) int, try func(*way, endpoint) error) error {
	all, outside, err := b.services.findEndpoints(c.backend, network)
	to := b.pods
	if outside {
		to = b.outside
	}
	rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	if prefer != nil {
		if n := prefer(all); n > 0 {
			all[0], all[n] = all[n], all[0]
		}
	}
	err = cmp.Or(err, errNoEndpoint)
	for _, at := range all {
		if b.machines.isDead(at.machine) {
			continue
		}
		if err = try(to, at); err == nil {
			return nil
		}
		var dial *net.OpError
		if ctx.Err() != nil || !errors.As(err, &dial) || dial.Op != "dial" {
			return err
		}
		if dial.Timeout() && !outside {
			b.tellSilent(c, at)
		}
	}
	for _, refused := range []error{errInside, errIsolated, errDatagrams, errLent} {
		if errors.Is(err, refused) {
			b.tell(c, "ExternalNameRefused", fmt.Sprintf("Service %s is of type ExternalName: %v", c.backend.Service.Name, refused))
		}
	}
	return fmt.Errorf("%s port %s: %w", c.backend.Service, cmp.Or(c.backend.Port.Name, strconv.Itoa(int(c.backend.Port.Number))), err)
}

// tellSilent tells of a pod that does not refuse a connection, but says nothing, where a NetworkPolicy
// may be the reason: only the pod's own machine is let through unasked, so that a rule works by
// one machine and not by the next.
func (b *backends) tellSilent(c *call, at endpoint) {
	service := c.backend.Service
	if policies, _ := b.services.policies.NetworkPolicies(service.Namespace).List(labels.Everything()); len(policies) > 0 { // an informer's lister does not fail
		b.tell(c, "PodNotReached", fmt.Sprintf("Pod %s of service %s does not answer. If a NetworkPolicy isolates it, that must allow the addresses of all machines, by ipBlock", at.address, service.Name))
	}
}

// endpoint is where a pod takes requests.
type endpoint struct {
	address  string               // host:port
	protocol string               // as Options have it; empty: the Service does not say
	machine  member.Name          // empty: not known
	pod      types.NamespacedName // empty: it is none
}

// listEndpoints returns the pods behind a port of a service: those that are ready, else those that
// end and still serve. The Service of a Gateway has none: requests could go round for ever.
func (s serviceSource) listEndpoints(svc *corev1.Service, to networkingv1.ServiceBackendPort, network string) []endpoint {
	if svc.Spec.Type == corev1.ServiceTypeExternalName || ingressclass.IsManaged(svc) {
		return nil
	}
	port := findPort(svc, to, network)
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
		if number == 0 || slice.AddressType == discoveryv1.AddressTypeFQDN || ingressclass.IsManaged(slice) {
			continue
		}
		for _, e := range slice.Endpoints {
			if len(e.Addresses) == 0 {
				continue
			}
			at := endpoint{address: net.JoinHostPort(e.Addresses[0], strconv.Itoa(number)), protocol: readProtocol(port), pod: findTarget(e.TargetRef)}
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

// findPort returns the port of the service that a backend names, for network "tcp" or "udp"; nil: it
// has none such.
func findPort(svc *corev1.Service, to networkingv1.ServiceBackendPort, network string) *corev1.ServicePort {
	for i, p := range svc.Spec.Ports {
		if (p.Protocol == corev1.ProtocolUDP) == (network == "udp") && (to.Name != "" && p.Name == to.Name || to.Number != 0 && p.Port == to.Number) {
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

// findSlicePort returns the number of the port with that name; 0 if there is none.
func findSlicePort(s *discoveryv1.EndpointSlice, name string) int {
	for _, p := range s.Ports {
		if p.Port != nil && (p.Name == nil && name == "" || p.Name != nil && *p.Name == name) {
			return int(*p.Port)
		}
	}
	return 0
}

// dropForeignUpgrades removes wishes for another protocol than WebSocket. The proxy would pass
// any on, and what follows then is past all rules.
func dropForeignUpgrades(h http.Header) {
	if u := h.Get("Upgrade"); u != "" && !strings.EqualFold(u, "websocket") {
		h.Del("Upgrade")
	}
}
