package podrest

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apimachinery/pkg/util/proxy"
	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/apiserver/pkg/registry/rest"
	apiproxy "k8s.io/apiserver/pkg/util/proxy"
	netutils "k8s.io/utils/net"
)

// Services reads from the replica what services/proxy needs.
type Services interface {
	// Service returns a service, nil if there is none.
	Service(namespace, name string) *corev1.Service
	// EndpointSlices returns the slices of a service.
	EndpointSlices(namespace, service string) []*discoveryv1.EndpointSlice
	// Pod returns a pod, nil if there is none.
	Pod(namespace, name string) *corev1.Pod
}

// proxied forwards HTTP requests to a pod or service. Links in HTML pages are
// rewritten to go through the proxy as well.
type proxied struct {
	options func() runtime.Object
	// locate returns the address of id, which has the form "name", "name:port"
	// or "scheme:name:port".
	locate func(ctx context.Context, id string) (*url.URL, error)
	budget *ProxyBudget
}

var _ rest.Connecter = (*proxied)(nil)

// New implements rest.Storage.
func (p *proxied) New() runtime.Object { return p.options() }

// Destroy implements rest.Storage.
func (*proxied) Destroy() {}

// ConnectMethods implements rest.Connecter.
func (*proxied) ConnectMethods() []string { return (*nodeProxy)(nil).ConnectMethods() }

// NewConnectOptions implements rest.Connecter.
func (p *proxied) NewConnectOptions() (obj runtime.Object, path bool, name string) {
	return p.options(), true, "path"
}

// Connect implements rest.Connecter.
func (p *proxied) Connect(ctx context.Context, id string, options runtime.Object, r rest.Responder) (http.Handler, error) {
	u, err := p.locate(ctx, id)
	if err != nil {
		return nil, err
	}
	switch o := options.(type) {
	case *corev1.PodProxyOptions:
		u.Path = utilnet.JoinPreservingTrailingSlash(u.Path, o.Path)
	case *corev1.ServiceProxyOptions:
		u.Path = utilnet.JoinPreservingTrailingSlash(u.Path, o.Path)
	default:
		return nil, apierrors.NewBadRequest(fmt.Sprintf("unknown options %T", options))
	}
	return p.budget.newProxyHandler(u, newPodTransport(), r), nil
}

// errNotProxied refuses loopback and link-local addresses. Users write the
// addresses of nodes and pods, and through the proxy they could reach services
// of this machine (CVE-2022-3294).
var errNotProxied = errors.New("address not allowed")

// checkProxyHost refuses a host with an address that is not proxied to.
func checkProxyHost(ctx context.Context, host string) error {
	all, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return fmt.Errorf("look up %s: %w", host, err)
	}
	for _, ip := range all {
		if !ip.Unmap().IsGlobalUnicast() {
			return errNotProxied
		}
	}
	return nil
}

// checkDialedAddress checks the address again when the connection is made: DNS may
// resolve differently by then.
func checkDialedAddress(_, address string, _ syscall.RawConn) error {
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		return fmt.Errorf("read address: %w", err)
	}
	if !at.Addr().Unmap().IsGlobalUnicast() {
		return errNotProxied
	}
	return nil
}

func newPodTransport() http.RoundTripper {
	return &http.Transport{
		DialContext:         (&net.Dialer{Timeout: 5 * time.Second, KeepAlive: 30 * time.Second, Control: checkDialedAddress}).DialContext,
		TLSHandshakeTimeout: 10 * time.Second, DisableKeepAlives: true, MaxResponseHeaderBytes: maxAnswerHeader,
		// Nothing says which certificate a pod should have; upstream checks none.
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, //nolint:gosec // see above
	}
}

// newProxyHandler proxies a request to u within the budget, and rewrites the links of pages.
func (b *ProxyBudget) newProxyHandler(u *url.URL, transport http.RoundTripper, r rest.Responder) http.Handler {
	return b.admitRequests(r, func(share *proxyShare) http.Handler {
		return boundUpgrades(proxy.NewUpgradeAwareHandler(u, pageLimiter{transport, share}, true, false, proxy.NewErrorResponder(r)))
	})
}

// admitRequests serves each request for which the budget has room by a handler of its own.
func (b *ProxyBudget) admitRequests(r rest.Responder, newHandler func(*proxyShare) http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		share := &proxyShare{budget: b, namespace: request.NamespaceValue(req.Context())}
		if err := share.takeBytes(requestBytes); err != nil {
			r.Error(err)
			return
		}
		defer share.releaseAll()
		newHandler(share).ServeHTTP(w, req)
	})
}

// locatePod returns the address of a pod from its status.
func (p *Pods) locatePod(ctx context.Context, id string) (*url.URL, error) {
	scheme, name, port, ok := utilnet.SplitSchemeNamePort(id)
	if !ok {
		return nil, apierrors.NewBadRequest(fmt.Sprintf("invalid pod request %q", id))
	}
	pod, err := p.getPod(ctx, name)
	if err != nil {
		return nil, err
	}
	for i := range pod.Spec.Containers {
		if ports := pod.Spec.Containers[i].Ports; port == "" && len(ports) > 0 {
			port = strconv.Itoa(int(ports[0].ContainerPort))
		}
	}
	address := pod.Status.PodIP
	if ip := netutils.ParseIPSloppy(address); ip == nil || !ip.IsGlobalUnicast() {
		return nil, apierrors.NewBadRequest("address not allowed")
	}
	u := &url.URL{Scheme: scheme, Host: net.JoinHostPort(address, port)}
	if port == "" {
		u.Host = address
		if netutils.IsIPv6String(address) {
			u.Host = "[" + address + "]"
		}
	}
	return u, nil
}

// ServiceProxy serves services/proxy.
func ServiceProxy(s Services, budget *ProxyBudget) rest.Storage {
	return &proxied{
		options: func() runtime.Object { return &corev1.ServiceProxyOptions{} },
		locate:  func(ctx context.Context, id string) (*url.URL, error) { return locateService(ctx, s, id) },
		budget:  budget,
	}
}

// locateService chooses one of the service's ready pods. Endpoints that are not
// pods are refused: users write them, and the proxy could reach addresses that
// the users cannot.
func locateService(ctx context.Context, s Services, id string) (*url.URL, error) {
	scheme, name, port, ok := utilnet.SplitSchemeNamePort(id)
	if !ok {
		return nil, apierrors.NewBadRequest(fmt.Sprintf("invalid service request %q", id))
	}
	namespace := request.NamespaceValue(ctx)
	svc := s.Service(namespace, name)
	if number, err := strconv.ParseInt(port, 10, 32); err == nil {
		if svc == nil {
			return nil, apierrors.NewNotFound(corev1.Resource("services"), name)
		}
		if port, ok = servicePortName(svc, int32(number)); !ok {
			return nil, apierrors.NewServiceUnavailable(fmt.Sprintf("no service port %d found for service %q", number, name))
		}
	}
	all := s.EndpointSlices(namespace, name)
	if len(all) == 0 {
		return nil, apierrors.NewServiceUnavailable(fmt.Sprintf("no endpoints available for service %q", name))
	}
	family := corev1.IPv4Protocol
	if svc != nil && len(svc.Spec.IPFamilies) > 0 {
		family = svc.Spec.IPFamilies[0]
	}
	host, err := apiproxy.RandomEndpoint(name, all, port, family, func(e *discoveryv1.Endpoint) bool { return isPodEndpoint(s, namespace, e) })
	if err != nil {
		return nil, err
	}
	return &url.URL{Scheme: scheme, Host: host}, nil
}

func servicePortName(svc *corev1.Service, number int32) (string, bool) {
	for _, p := range svc.Spec.Ports {
		if p.Port == number {
			return p.Name, true
		}
	}
	return "", false
}

// isPodEndpoint reports whether an endpoint has the address of the pod that it
// refers to.
func isPodEndpoint(s Services, namespace string, e *discoveryv1.Endpoint) bool {
	ref := e.TargetRef
	if ref == nil || ref.Namespace != namespace || len(e.Addresses) == 0 {
		return false
	}
	pod := s.Pod(namespace, ref.Name)
	if pod == nil {
		return false
	}
	want := netutils.ParseIPSloppy(e.Addresses[0])
	for _, ip := range pod.Status.PodIPs {
		if want.Equal(netutils.ParseIPSloppy(ip.IP)) {
			return true
		}
	}
	return false
}
