package route

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/docker/go-units"
	networkingv1 "k8s.io/api/networking/v1"
)

// Options hold for all backends of a rule. Most are what annotations of an Ingress ask for: those
// of ingress-nginx, which was retired in 2026 and whose manifests are everywhere.
type Options struct {
	// MaxBody is the largest request in bytes; 0: any.
	MaxBody int64
	// ForceHTTPS sends clients who come without TLS to the same address with it, PreferHTTPS
	// those of hosts that have a certificate.
	ForceHTTPS, PreferHTTPS bool
	// Timeout is for how long the backend may say nothing while it is waited for; 0: any time.
	Timeout time.Duration
	// SendTimeout is for how long it may take nothing of the request; 0: as long as Timeout.
	SendTimeout time.Duration
	// ConnectTimeout is how long a pod may take to accept a connection; 0: the default.
	ConnectTimeout time.Duration
	// Deadline is how long a request may take, to the end of its answer; 0: any time.
	Deadline time.Duration
	// Unlogged keeps requests out of the access log.
	Unlogged bool
	// Access says who may send requests.
	Access Access
	// Redirect is where all requests are sent; empty: to the backend. RedirectCode is the status
	// of the answer.
	Redirect     string
	RedirectCode int
	// AppRoot is where requests for "/" are sent, if it is set.
	AppRoot string
	// Cookie keeps a client with one pod, if it has a name.
	Cookie Cookie
	// Protocol is how the backend is asked: "HTTP", "HTTPS", "GRPC", "GRPCS", or "AUTO_HTTP" for the client's scheme.
	Protocol string
	// ForwardedPrefix is told to the backend of a rewritten path, if it is set.
	ForwardedPrefix string

	rewrite  string    // like Redirect, AppRoot and ForwardedPrefix it may have variables, as $1
	identity headerSet // in which its login server names the user, also on a path that does not ask it
	replaced headerSet // that a snippet would set
}

// Cookie describes the one that keeps a client with its pod.
type Cookie struct {
	Name, Path, Domain, SameSite string
	MaxAge                       int // in seconds; 0: until the client ends
	Secure                       bool
}

const annotationPrefix = "nginx.ingress.kubernetes.io/"

// knownAnnotations are carried out. The bodies of requests and answers are passed on as they
// come, so what asks for that, or sets the size of buffers, is too.
func knownAnnotations() []string {
	return slices.Concat(listAuthAnnotations(), listClientCheckAnnotations(), []string{
		"auth-url", "auth-tls-secret", "satisfy",
		"limit-rps", "limit-rpm", "limit-connections", "limit-burst-multiplier", "limit-whitelist", "limit-allowlist",
		"proxy-body-size", "ssl-redirect", "force-ssl-redirect", "backend-protocol", "use-regex", "rewrite-target", "x-forwarded-prefix", "preserve-trailing-slash",
		"proxy-connect-timeout", "proxy-send-timeout", "proxy-read-timeout",
		"whitelist-source-range", "allowlist-source-range", "denylist-source-range", "auth-type", "auth-secret", "auth-secret-type", "auth-realm",
		"affinity", "affinity-mode", "session-cookie-name", "session-cookie-path", "session-cookie-domain", "session-cookie-samesite",
		"session-cookie-max-age", "session-cookie-expires", "session-cookie-secure", "session-cookie-change-on-failure",
		"enable-cors", "cors-allow-origin", "cors-allow-methods", "cors-allow-headers", "cors-allow-credentials", "cors-expose-headers", "cors-max-age",
		"permanent-redirect", "permanent-redirect-code", "temporal-redirect", "temporal-redirect-code", "app-root", "upstream-vhost",
		"canary", "canary-weight", "canary-weight-total", "canary-by-header", "canary-by-header-value", "canary-by-header-pattern", "canary-by-cookie",
		"enable-access-log", "proxy-buffering", "proxy-request-buffering", "proxy-buffer-size", "proxy-buffers-number",
	})
}

// ListUnknown returns the annotations of known controllers that have no effect here, sorted: by their name, or by a
// value that is not understood. Those that close the Ingress are left to [ListClosed].
func ListUnknown(i *networkingv1.Ingress) []string {
	out := listForeign(i)
	for key, value := range i.Annotations {
		if name, ok := strings.CutPrefix(key, annotationPrefix); ok && !isUnderstood(name, value) {
			out = append(out, key)
		}
	}
	closes := map[string]bool{}
	for _, f := range listClosing(i) {
		closes[f.key] = true
	}
	slices.Sort(out)
	return slices.DeleteFunc(out, func(key string) bool { return closes[key] })
}

// listClosing returns the annotations that close an Ingress. A canary has the access of the main one.
func listClosing(i *networkingv1.Ingress) []fault {
	if readCanary(i) != nil {
		return nil
	}
	_, closing := readAccess(i)
	return closing
}

// ListClosed returns why nobody may come in, if that is so, and what to do about it.
func ListClosed(i *networkingv1.Ingress) (out []string) {
	for _, f := range listClosing(i) {
		out = append(out, "annotation "+f.key+" "+f.why)
	}
	if len(out) > 0 {
		out[len(out)-1] += ". To serve it anyway, without this protection, list these names in the annotation " + serveWithoutAnnotation
	} else if a := readOptions(i).Access; a.Closed != "" && readCanary(i) == nil {
		out = []string{a.Closed}
	}
	return out
}

// ListUnserved returns the paths that lead nowhere here, each with the reason.
func ListUnserved(i *networkingv1.Ingress) (out []string) {
	regex := findRegexHosts(i)
	var patterns Patterns
	for _, r := range i.Spec.Rules {
		if r.HTTP == nil {
			continue
		}
		for _, p := range r.HTTP.Paths {
			if _, err := readPath(p, regex.holdFor(r.Host, i.Namespace), &patterns); err != nil {
				out = append(out, r.Host+p.Path+" "+err.Error())
			} else if p.Backend.Service == nil {
				out = append(out, r.Host+p.Path+" has a backend that is not a Service")
			}
		}
	}
	if b := i.Spec.DefaultBackend; b != nil && b.Service == nil {
		out = append(out, "the default backend is not a Service")
	}
	return out
}

func readOptions(i *networkingv1.Ingress) Options {
	get := func(name string) string { return readText(i, name) }
	access, _ := readAccess(i)
	o := Options{
		Access: access, Unlogged: !readFlag(i, "enable-access-log", true), identity: readIdentity(access.Server), replaced: readReplaced(i),
		Protocol:   strings.ToUpper(get("backend-protocol")),
		ForceHTTPS: readFlag(i, "force-ssl-redirect", false), PreferHTTPS: readFlag(i, "ssl-redirect", true),
	}
	if isUnderstood("app-root", get("app-root")) {
		o.AppRoot = get("app-root")
	}
	if strings.Count(get("rewrite-target"), "$") > maxVariables {
		o.Access.Closed = fmt.Sprintf("its rewrite-target refers to more than %d groups", maxVariables)
	}
	if size, err := units.RAMInBytes(get("proxy-body-size")); err == nil {
		o.MaxBody = size
	}
	for _, kind := range []struct {
		name string
		code int
	}{{"permanent-redirect", 301}, {"temporal-redirect", 302}} { // of both the latter counts
		if to := get(kind.name); to != "" {
			o.Redirect, o.RedirectCode = to, kind.code
			if code, err := strconv.Atoi(get(kind.name + "-code")); err == nil && code >= 300 && code < 400 {
				o.RedirectCode = code
			}
		}
	}
	if get("affinity") == "cookie" {
		o.Cookie = Cookie{
			Name: cmp.Or(get("session-cookie-name"), "INGRESSCOOKIE"), Path: get("session-cookie-path"), Domain: get("session-cookie-domain"),
			SameSite: get("session-cookie-samesite"), Secure: readFlag(i, "session-cookie-secure", false),
		}
		o.Cookie.MaxAge, _ = strconv.Atoi(cmp.Or(get("session-cookie-max-age"), get("session-cookie-expires"))) // without: 0
	}
	o.ConnectTimeout, o.SendTimeout, o.Timeout = readSeconds(get("proxy-connect-timeout")), readSeconds(get("proxy-send-timeout")), readSeconds(get("proxy-read-timeout"))
	return o
}

// forPath returns the options of an Ingress for one of its paths.
func (o Options) forPath(i *networkingv1.Ingress, path Path) Options {
	if o.rewrite = readRewrite(i, path.written); o.rewrite != "" {
		o.ForwardedPrefix = readText(i, "x-forwarded-prefix")
	}
	if c := &o.Cookie; c.Path == "" { // else two services of a host would take each other's cookie
		c.Path = "/"
		if path.Pattern == nil {
			c.Path = cmp.Or(path.Text, "/")
		}
	}
	if path.isForChallenge() { // ingress-nginx's no-auth-locations and no-tls-redirect-locations
		o.ForceHTTPS, o.PreferHTTPS = false, false
		o.Access = Access{Closed: o.Access.Closed, Allowed: o.Access.Allowed, Denied: o.Access.Denied, Limits: o.Access.Limits}
	}
	return o
}

// readSeconds returns 0 for what is no number of seconds.
func readSeconds(text string) time.Duration {
	seconds, _ := strconv.ParseUint(text, 10, 31) // the highest if it is too long a one
	return time.Duration(seconds) * time.Second
}
