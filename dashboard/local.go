package dashboard

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
)

// expectBrowserFor is how long the browser that was started may take to sign in.
const expectBrowserFor = 2 * time.Minute

// winsockAddressInUse is WSAEADDRINUSE. On Windows it does not match syscall.EADDRINUSE.
const winsockAddressInUse = syscall.Errno(10048)

// LocalConfig configures a [Local].
type LocalConfig struct {
	// Server is the cluster's API; Transport adds the user's credentials.
	Server    *url.URL
	Transport http.RoundTripper
	// Namespace is shown first; empty: all that the user may see.
	Namespace string
	// Port is on the loopback; 0: a free one.
	Port int
	// ShowCode is called with each code that signs one browser in: at the start, and when one
	// was used.
	ShowCode func(code string)
}

// Local serves the dashboard on this machine's loopback, with credentials that no browser gets.
// Other users of the machine reach the port, too: a browser has to sign in.
type Local struct {
	cfg       LocalConfig
	server    server
	listeners []net.Listener
	token     string // in all sessions, in place of the user's

	mu            sync.Mutex // guards the fields below
	code          string
	expectedUID   int
	expectedUntil time.Time
}

// OpenLocal takes the port. [Local.Run] or [Local.Close] releases it.
func OpenLocal(ctx context.Context, cfg LocalConfig) (*Local, error) {
	l := &Local{cfg: cfg, token: rand.Text(), code: rand.Text()}
	l.server.local = l
	l.server.api = &httputil.ReverseProxy{
		Rewrite: l.rewriteRequest, Transport: cfg.Transport, FlushInterval: -1, ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug),
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			writeStatus(w, http.StatusBadGateway, "reach the cluster: "+err.Error())
		},
	}
	v4, err := (&net.ListenConfig{}).Listen(ctx, "tcp4", net.JoinHostPort("127.0.0.1", strconv.Itoa(cfg.Port)))
	if err != nil {
		return nil, err
	}
	l.listeners = []net.Listener{v4}
	// Browsers try ::1 first for the names of links: whoever listened there would learn them.
	_, port, _ := net.SplitHostPort(v4.Addr().String())
	v6, err := (&net.ListenConfig{}).Listen(ctx, "tcp6", net.JoinHostPort("::1", port))
	if errors.Is(err, syscall.EADDRINUSE) || errors.Is(err, winsockAddressInUse) {
		return nil, errors.Join(err, l.Close())
	}
	if err == nil { // else the machine has no IPv6
		l.listeners = append(l.listeners, v6)
	}
	return l, nil
}

// URL returns the address of the page. It is no secret.
func (l *Local) URL() string { return "http://" + l.listeners[0].Addr().String() + Path }

// ExpectBrowser lets one browser sign in without a code: the first within two minutes that
// runs on this machine as the user uid.
func (l *Local) ExpectBrowser(uid int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expectedUID, l.expectedUntil = uid, time.Now().Add(expectBrowserFor)
}

// Close releases the port.
func (l *Local) Close() error {
	var errs []error
	for _, one := range l.listeners {
		errs = append(errs, one.Close())
	}
	return errors.Join(errs...)
}

// Run serves until ctx ends.
func (l *Local) Run(ctx context.Context) error {
	l.cfg.ShowCode(l.code)
	group, ctx := errgroup.WithContext(ctx)
	srv := &http.Server{
		Handler: http.HandlerFunc(l.routeByHost), ReadHeaderTimeout: 10 * time.Second, BaseContext: func(net.Listener) context.Context { return ctx },
	}
	for _, one := range l.listeners {
		group.Go(func() error {
			if err := srv.Serve(one); !errors.Is(err, http.ErrServerClosed) {
				return fmt.Errorf("serve the dashboard: %w", err)
			}
			return nil
		})
	}
	<-ctx.Done()
	return errors.Join(srv.Close(), group.Wait())
}

// linkDomain ends the host of a link, which so has an origin of its own. Browsers take such names
// for the loopback (RFC 6761, 6.3).
const linkDomain = ".localhost"

// routeByHost serves the page or a link. Any other name is an attacker's that leads here (DNS rebinding).
func (l *Local) routeByHost(w http.ResponseWriter, r *http.Request) {
	host := (&url.URL{Host: r.Host}).Hostname()
	switch id, isLink := strings.CutSuffix(host, linkDomain); {
	case isLink:
		l.server.forwardToPort(w, r, linkedPath{id: id, path: r.URL.Path})
	case host != "127.0.0.1" && host != "localhost":
		http.Error(w, "The dashboard is at "+l.URL(), http.StatusMisdirectedRequest)
	case r.URL.Path == "/":
		http.Redirect(w, r, Path, http.StatusFound)
	default:
		l.server.ServeHTTP(w, r)
	}
}

// formatLinkOrigin returns the origin of a link, with the port by which r came: a tunnel may have another.
func formatLinkOrigin(r *http.Request, id string) string {
	return "http://" + net.JoinHostPort(id+linkDomain, (&url.URL{Host: r.Host}).Port())
}

func (l *Local) rewriteRequest(r *httputil.ProxyRequest) {
	r.SetURL(l.cfg.Server)
	r.SetXForwarded() // see needsGuard
	r.Out.Header.Del("Authorization")
	if strings.Contains(r.In.Host, linkDomain) {
		r.Out.Host = r.In.Host // applications compare it with Origin
	}
}

// admitBrowser returns the token for a session if r has the code, or is of the expected browser.
// Either works once.
func (l *Local) admitBrowser(r *http.Request, code string) (string, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case isSameSecret(l.code, code):
		l.code = rand.Text()
		l.cfg.ShowCode(l.code)
	case code != "":
		return "", errors.New("this is not the latest code printed by `skein ui`")
	case time.Now().Before(l.expectedUntil) && isConnectionOf(r, l.expectedUID):
	default:
		return "", errors.New("this browser needs the code printed by `skein ui`")
	}
	l.expectedUntil = time.Time{}
	return l.token, nil
}

func (l *Local) isOwnToken(token string) bool { return isSameSecret(l.token, token) }

func isSameSecret(a, b string) bool { return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1 }
