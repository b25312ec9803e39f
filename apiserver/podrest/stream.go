package podrest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apimachinery/pkg/util/proxy"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/endpoints/filters"
	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/apiserver/pkg/registry/rest"
	apiproxy "k8s.io/apiserver/pkg/util/proxy"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
	"k8s.io/streaming/pkg/httpstream/wsstream"
)

// streamKind is the kubelet's path for a stream.
type streamKind string

const (
	exec    streamKind = "exec"
	attach  streamKind = "attach"
	forward streamKind = "portForward"
)

// isStreamPath reports whether a path of the kubelet's API opens a stream into a pod.
func isStreamPath(path string) bool {
	first, _, _ := strings.Cut(strings.TrimLeft(path, "/"), "/")
	switch streamKind(first) {
	case exec, attach, forward:
		return true
	}
	return false
}

const defaultPort = 10250

// stream forwards a request to the kubelet of the pod's node.
type stream struct {
	*Pods

	kind streamKind
}

var _ rest.Connecter = (*stream)(nil)

// New implements rest.Storage.
func (s *stream) New() runtime.Object {
	obj, _, _ := s.NewConnectOptions()
	return obj
}

// Destroy implements rest.Storage.
func (*stream) Destroy() {}

// ConnectMethods implements rest.Connecter.
func (*stream) ConnectMethods() []string { return []string{http.MethodGet, http.MethodPost} }

// NewConnectOptions implements rest.Connecter.
func (s *stream) NewConnectOptions() (obj runtime.Object, path bool, name string) {
	switch s.kind {
	case exec:
		return &corev1.PodExecOptions{}, false, ""
	case attach:
		return &corev1.PodAttachOptions{}, false, ""
	case forward:
	}
	return &corev1.PodPortForwardOptions{}, false, ""
}

// Connect implements rest.Connecter.
func (s *stream) Connect(ctx context.Context, name string, options runtime.Object, r rest.Responder) (http.Handler, error) {
	if err := s.authorizeCreate(ctx); err != nil {
		return nil, err
	}
	pod, err := s.getPod(ctx, name)
	if err != nil {
		return nil, err
	}
	container, query, err := s.kubeletQuery(options)
	if err != nil {
		return nil, err
	}
	path := []string{"", string(s.kind), pod.Namespace, pod.Name}
	if s.kind != forward {
		if container, err = chooseContainer(pod, container); err != nil {
			return nil, err
		}
		path = append(path, container)
	}
	if pod.Spec.NodeName == "" {
		return nil, apierrors.NewBadRequest(fmt.Sprintf("pod %s does not have a host assigned", pod.Name))
	}
	u, err := s.kubeletURL(pod.Spec.NodeName)
	if err != nil {
		return nil, err
	}
	u.Path, u.RawQuery = strings.Join(path, "/"), query.Encode()
	h := s.newKubeletHandler(u, true, r)
	if s.kind == forward {
		return apiproxy.NewTranslatingHandler(h, apiproxy.NewTunnelingHandler(h), wsstream.IsWebSocketRequestWithTunnelingProtocol), nil
	}
	u, transport := newUpgradeTransport(u, s.newKubeletTransport())
	translate := apiproxy.NewStreamTranslatorHandler(u, transport, 0, translatorOptions(options))
	return apiproxy.NewTranslatingHandler(h, translate, wsstream.IsWebSocketRequestWithStreamCloseProtocol), nil
}

// authorizeCreate demands the verb create for every stream. SPDY clients send
// POST, which RBAC has checked as create; WebSocket clients send GET, which
// RBAC has checked only as get. Without this, permission to read a pod would
// give a shell in it.
func (p *Pods) authorizeCreate(ctx context.Context) error {
	const create = "create"
	info, ok := request.RequestInfoFrom(ctx)
	if !ok || p.Authorizer == nil {
		return apierrors.NewInternalError(errors.New("a stream cannot be authorized: the request has no info or the server no authorizer"))
	}
	if info.Verb == create {
		return nil // the API server has authorized it already
	}
	a, err := filters.GetAuthorizerAttributes(ctx)
	if err != nil {
		return apierrors.NewInternalError(err)
	}
	decision, reason, err := p.Authorizer.Authorize(ctx, withVerb{a, create})
	if err != nil {
		return err
	}
	if decision != authorizer.DecisionAllow {
		return apierrors.NewForbidden(schema.GroupResource{Group: info.APIGroup, Resource: info.Resource}, info.Name, errors.New(reason))
	}
	return nil
}

// withVerb replaces the verb of a request.
type withVerb struct {
	authorizer.Attributes

	verb string
}

// GetVerb implements authorizer.Attributes.
func (v withVerb) GetVerb() string { return v.verb }

// translatorOptions tells the translator from WebSocket to SPDY, which kubelets
// speak, the streams of the request.
func translatorOptions(options runtime.Object) apiproxy.Options {
	switch o := options.(type) {
	case *corev1.PodExecOptions:
		return apiproxy.Options{Stdin: o.Stdin, Stdout: o.Stdout, Stderr: o.Stderr, Tty: o.TTY}
	case *corev1.PodAttachOptions:
		return apiproxy.Options{Stdin: o.Stdin, Stdout: o.Stdout, Stderr: o.Stderr, Tty: o.TTY}
	}
	return apiproxy.Options{}
}

// newKubeletHandler proxies a request to u on a kubelet. With upgrade the
// connection must be upgraded.
func (p *Pods) newKubeletHandler(u *url.URL, upgrade bool, r rest.Responder) http.Handler {
	h := proxy.NewUpgradeAwareHandler(u, p.newKubeletTransport(), false, upgrade, proxy.NewErrorResponder(r))
	h.UseLocationHost = true
	h.MaxBytesPerSec = 0
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		// The kubelet authorizes this server's certificate, not the user.
		req = req.Clone(req.Context())
		req.Header.Del("Authorization")
		boundUpgrades(h).ServeHTTP(w, req)
	})
}

func (p *Pods) newKubeletTransport() http.RoundTripper {
	own := p.TLS.Clone()
	if p.CA != nil {
		own.RootCAs = p.CA.Pool()
	}
	return &http.Transport{
		TLSClientConfig:     own,
		DialContext:         (&net.Dialer{Timeout: 5 * time.Second, KeepAlive: 30 * time.Second}).DialContext,
		TLSHandshakeTimeout: 10 * time.Second, DisableCompression: true, DisableKeepAlives: true, MaxResponseHeaderBytes: maxAnswerHeader,
	}
}

// kubeletURL returns the address of a node's kubelet.
func (p *Pods) kubeletURL(node string) (*url.URL, error) {
	if p.TLS == nil {
		return nil, apierrors.NewServiceUnavailable("this API server has no credentials for kubelets")
	}
	n := p.Node(node)
	if n == nil {
		return nil, apierrors.NewNotFound(corev1.Resource("nodes"), node)
	}
	port := n.Status.DaemonEndpoints.KubeletEndpoint.Port
	if p.Port != 0 {
		port = p.Port
	}
	if port == 0 {
		port = defaultPort
	}
	for _, want := range []corev1.NodeAddressType{corev1.NodeInternalIP, corev1.NodeExternalIP, corev1.NodeHostName} {
		for _, a := range n.Status.Addresses {
			if a.Type == want {
				return &url.URL{Scheme: "https", Host: net.JoinHostPort(a.Address, strconv.Itoa(int(port)))}, nil
			}
		}
	}
	return nil, apierrors.NewServiceUnavailable(fmt.Sprintf("node %s has no address yet", node))
}

// maxSummary bounds what a kubelet may say of its pods.
const maxSummary = 32 << 20

// Summary reads the statistics of a node and its pods from its kubelet.
func (p *Pods) Summary(ctx context.Context, node string) (*stats.Summary, error) {
	u, err := p.kubeletURL(node)
	if err != nil {
		return nil, err
	}
	u.Path = "/stats/summary"
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), http.NoBody)
	if err != nil {
		return nil, fmt.Errorf("query kubelet on %s: %w", node, err)
	}
	resp, err := p.newKubeletTransport().RoundTrip(req)
	if err != nil {
		return nil, fmt.Errorf("query kubelet on %s: %w", node, err)
	}
	defer func() { _ = resp.Body.Close() }() // only read
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("query kubelet on %s: %s", node, resp.Status)
	}
	out := &stats.Summary{}
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxSummary)).Decode(out); err != nil {
		return nil, fmt.Errorf("read statistics of %s: %w", node, err)
	}
	return out, nil
}

// kubeletQuery translates the options to the kubelet's query parameters.
func (s *stream) kubeletQuery(options runtime.Object) (container string, q url.Values, err error) {
	q = url.Values{}
	flag := func(name string, on bool) {
		if on {
			q.Set(name, "1")
		}
	}
	switch o := options.(type) {
	case *corev1.PodExecOptions:
		for _, c := range o.Command {
			q.Add("command", c)
		}
		flag("input", o.Stdin)
		flag("output", o.Stdout)
		flag("error", o.Stderr)
		flag("tty", o.TTY)
		return o.Container, q, nil
	case *corev1.PodAttachOptions:
		flag("input", o.Stdin)
		flag("output", o.Stdout)
		flag("error", o.Stderr)
		flag("tty", o.TTY)
		return o.Container, q, nil
	case *corev1.PodPortForwardOptions:
		for _, p := range o.Ports {
			q.Add("port", strconv.Itoa(int(p)))
		}
		return "", q, nil
	}
	return "", nil, apierrors.NewBadRequest(fmt.Sprintf("unknown options %T", options))
}

// chooseContainer returns the named container, or the only one if name is
// empty.
func chooseContainer(pod *corev1.Pod, name string) (string, error) {
	var all []string
	for _, c := range pod.Spec.Containers {
		all = append(all, c.Name)
	}
	if name == "" {
		if len(all) == 1 {
			return all[0], nil
		}
		return "", apierrors.NewBadRequest(fmt.Sprintf("a container name must be specified for pod %s, choose one of: %v", pod.Name, all))
	}
	for _, c := range pod.Spec.InitContainers {
		all = append(all, c.Name)
	}
	for _, c := range pod.Spec.EphemeralContainers {
		all = append(all, c.Name)
	}
	if slices.Contains(all, name) {
		return name, nil
	}
	return "", apierrors.NewBadRequest(fmt.Sprintf("container %s is not valid for pod %s", name, pod.Name))
}

// NodeProxy serves nodes/proxy, which forwards to any path of a kubelet.
func (p *Pods) NodeProxy() rest.Storage { return &nodeProxy{p} }

type nodeProxy struct{ *Pods }

var _ rest.Connecter = (*nodeProxy)(nil)

// New implements rest.Storage.
func (*nodeProxy) New() runtime.Object { return &corev1.NodeProxyOptions{} }

// Destroy implements rest.Storage.
func (*nodeProxy) Destroy() {}

// ConnectMethods implements rest.Connecter.
func (*nodeProxy) ConnectMethods() []string {
	return []string{http.MethodGet, http.MethodPost, http.MethodPut, http.MethodDelete, http.MethodHead, http.MethodPatch, http.MethodOptions}
}

// NewConnectOptions implements rest.Connecter.
func (*nodeProxy) NewConnectOptions() (obj runtime.Object, path bool, name string) {
	return &corev1.NodeProxyOptions{}, true, "path"
}

// Connect implements rest.Connecter.
func (n *nodeProxy) Connect(ctx context.Context, name string, options runtime.Object, r rest.Responder) (http.Handler, error) {
	o, ok := options.(*corev1.NodeProxyOptions)
	if !ok {
		return nil, apierrors.NewBadRequest(fmt.Sprintf("unknown options %T", options))
	}
	if isStreamPath(o.Path) { // monitoring agents may often get nodes/proxy
		if err := n.authorizeCreate(ctx); err != nil {
			return nil, err
		}
	}
	scheme, name, port, ok := utilnet.SplitSchemeNamePort(name)
	if !ok {
		return nil, apierrors.NewBadRequest(fmt.Sprintf("invalid node request %q", name))
	}
	u, err := n.kubeletURL(name)
	if err != nil {
		return nil, err
	}
	if err := checkProxyHost(ctx, u.Hostname()); err != nil {
		return nil, apierrors.NewBadRequest(err.Error())
	}
	if port != "" && port != u.Port() { // another server on the node
		u.Scheme, u.Host = scheme, net.JoinHostPort(u.Hostname(), port)
		u.Path = utilnet.JoinPreservingTrailingSlash(u.Path, o.Path)
		return n.Proxies.newProxyHandler(u, newPodTransport(), r), nil
	}
	toKubelet := http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		u.Path, u.RawQuery = "/"+strings.TrimPrefix(o.Path, "/"), req.URL.RawQuery
		n.newKubeletHandler(u, false, r).ServeHTTP(w, req)
	})
	return n.Proxies.admitRequests(r, func(*proxyShare) http.Handler { return toKubelet }), nil
}
