package lab

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"skein.dev/skein/api/duplex"
	"skein.dev/skein/api/hint"
)

// A lab that may reach the world does so through an HTTP proxy at the fabric's
// own address. The forwarder serves it and connects as any program of this
// machine does: so the machine's routes and rules stay as they are, and only
// what asks the proxy gets out, which is the peers' container engine.

const proxyPort = 3128

func proxyAddress(n Network) netip.AddrPort {
	return netip.AddrPortFrom(n.hostAddresses(gatewayHost)[0].Addr(), proxyPort)
}

// allowOutside notes that the lab has a proxy. It fails if a peer runs: peers get the
// proxy's address in their environment when they start.
func allowOutside(s *state) error {
	for i := range s.Peers {
		p := &s.Peers[i]
		pids, err := listProcesses(p.Cgroup)
		if err != nil {
			return err
		}
		if !p.Outside && len(pids) > 0 {
			return hint.Add(fmt.Errorf("peer %s: it was started without access to the internet", p.Name), "`skein lab down` first")
		}
		p.Outside = true
	}
	s.Outside = true
	return nil
}

// proxyEnv returns the environment variables that lead a peer's programs to the proxy.
// Addresses of the mesh itself are excepted.
func proxyEnv(n Network) []string {
	at := "http://" + proxyAddress(n).String()
	direct := []string{"127.0.0.0/8", "localhost", ".svc", ".cluster.local"}
	for _, p := range slices.Concat(n.fabricPrefixes(), n.IPFamily.pickRanges("10.0.0.0/8", "fd00:10::/32")) {
		direct = append(direct, p.String())
	}
	return []string{"HTTP_PROXY=" + at, "HTTPS_PROXY=" + at, "NO_PROXY=" + strings.Join(direct, ",")}
}

// listenOutside listens at the proxy's address in the fabric.
func listenOutside(ctx context.Context, dir string, n Network) (net.Listener, error) {
	ln, err := listenWithin(ctx, namespacePath(dir, fabricNS), proxyAddress(n).String())
	if err != nil {
		return nil, fmt.Errorf("serve the lab's outbound proxy: %w", err)
	}
	return ln, nil
}

// serveOutside serves the HTTP proxy until ctx ends.
func serveOutside(ctx context.Context, ln net.Listener) {
	plain := &httputil.ReverseProxy{Rewrite: func(*httputil.ProxyRequest) {}} // the request names its server
	s := &http.Server{ReadHeaderTimeout: 10 * time.Second, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodConnect {
			serveConnect(w, r)
			return
		}
		plain.ServeHTTP(w, r)
	})}
	stop := context.AfterFunc(ctx, func() { _ = s.Close() })
	defer stop()
	if err := s.Serve(ln); !errors.Is(err, http.ErrServerClosed) {
		_, _ = fmt.Fprintln(os.Stderr, "the lab's outbound proxy stopped:", err) // the forwarder's log
	}
}

// serveConnect connects the client to the server that it names, through this
// machine's own proxy where it has one.
func serveConnect(w http.ResponseWriter, r *http.Request) {
	via, err := http.ProxyFromEnvironment(&http.Request{URL: &url.URL{Scheme: "https", Host: r.Host}})
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	at := r.Host
	if via != nil {
		at = net.JoinHostPort(via.Hostname(), cmp.Or(via.Port(), "80"))
	}
	d := net.Dialer{Timeout: 10 * time.Second}
	to, err := d.DialContext(r.Context(), "tcp", at)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	defer func() { _ = to.Close() }()
	if via != nil { // its response goes to the client
		err = askProxy(to, via, r.Host)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	hijacker, ok := w.(http.Hijacker)
	if !ok {
		http.Error(w, "this protocol does not support tunneling", http.StatusNotImplemented)
		return
	}
	from, _, err := hijacker.Hijack()
	if err != nil {
		return // the client has gone
	}
	defer func() { _ = from.Close() }()
	if via == nil {
		if _, err := io.WriteString(from, "HTTP/1.1 200 Connection established\r\n\r\n"); err != nil {
			return
		}
	}
	duplex.Copy(from, to)
}

// askProxy asks the machine's proxy for a connection to host.
func askProxy(to io.Writer, via *url.URL, host string) error {
	r := &http.Request{Method: http.MethodConnect, URL: &url.URL{Opaque: host}, Host: host, Header: http.Header{}}
	if via.User != nil {
		password, _ := via.User.Password()
		r.SetBasicAuth(via.User.Username(), password)
		r.Header["Proxy-Authorization"] = r.Header["Authorization"]
		delete(r.Header, "Authorization")
	}
	if err := r.Write(to); err != nil {
		return fmt.Errorf("ask proxy %s: %w", via.Host, err)
	}
	return nil
}
