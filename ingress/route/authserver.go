package route

import (
	"cmp"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/net/http/httpguts"
)

// AuthServer is asked about each request, as by nginx's auth_request: status 2xx lets it in, 401 and 403 are
// passed on to the client, and all else is an error.
type AuthServer struct {
	// Backend has the server's Host and Port, and the namespace whose rights hold. Without a Host the server is
	// another rule of the client's own host.
	Backend Backend
	// Scheme, Target (path and query), SignIn and the values of Headers may have variables.
	Scheme, Method, Target string
	// Headers replace the client's in the request to the server. One without a value is left out.
	Headers []Field
	// Passed names the headers of the server's answer that the pod gets, in place of the client's.
	Passed []string
	// SignIn is where clients are sent in place of a 401; may be empty.
	SignIn string
	// AlwaysSetCookie passes the server's cookies on also with an error.
	AlwaysSetCookie bool

	namespaces []string // whose Ingresses may answer for it, beside its own
}

// SentFrom is the value of the header X-Sent-From in requests to an [AuthServer].
const SentFrom = "nginx-ingress-controller"

// maxAuthHeaders bounds the headers that an Ingress may set for its server, and those that it may pass on.
const maxAuthHeaders = 64

func listAuthAnnotations() []string {
	return []string{"auth-signin", "auth-signin-redirect-param", "auth-method", "auth-response-headers", "auth-request-redirect", "auth-always-set-cookie", "auth-snippet"}
}

// readAuthServer returns nil if there is none that can be asked.
func (g *guardReader) readAuthServer() *AuthServer {
	text, has := g.readMain("auth-url", listAuthAnnotations())
	if !has {
		return nil
	}
	a := &AuthServer{namespaces: splitList(g.ingress.Annotations[LoginNamespacesAnnotation])}
	if a.Backend.Service.Namespace = g.ingress.Namespace; !a.readURL(text) {
		g.noteFault("auth-url", "must be an HTTP or HTTPS URL whose host is a name or $host, and may use only supported variables")
		return nil
	}
	method, _ := g.readText("auth-method")
	if a.Method = cmp.Or(method, http.MethodGet); !slices.Contains(strings.Fields("GET HEAD POST PUT PATCH DELETE OPTIONS TRACE"), a.Method) {
		g.noteFault("auth-method", "is not an HTTP method")
	}
	passed, _ := g.readText("auth-response-headers")
	if a.Passed = splitList(passed); len(a.Passed) > maxAuthHeaders || slices.ContainsFunc(a.Passed, isNoHeader) {
		g.noteFault("auth-response-headers", "must be a list of at most "+strconv.Itoa(maxAuthHeaders)+" headers")
		a.Passed = nil
	}
	param, _ := g.readText("auth-signin-redirect-param")
	a.SignIn, a.AlwaysSetCookie = addWayBack(g.readTemplate("auth-signin"), cmp.Or(param, "rd")), g.readFlag("auth-always-set-cookie")
	a.Headers = append([]Field{
		{Name: "X-Original-Url", Value: "$scheme://$http_host$request_uri"},
		{Name: "X-Original-Uri", Value: "$request_uri"},
		{Name: "X-Original-Method", Value: "$request_method"},
		{Name: "X-Scheme", Value: "$scheme"},
		{Name: "X-Real-Ip", Value: "$remote_addr"},
		{Name: "X-Forwarded-For", Value: "$remote_addr"},
		{Name: "X-Auth-Request-Redirect", Value: cmp.Or(g.readTemplate("auth-request-redirect"), "$request_uri")},
	}, g.readAuthSnippet()...)
	return a
}

func isNoHeader(name string) bool { return !httpguts.ValidHeaderFieldName(name) }

// authURL matches the scheme, the host and the rest. No client may choose a host, which could say yes to all.
var authURL = regexp.MustCompile(`^(https?|\$scheme)://(?:\$(?:host|http_host|best_http_host)|([^/?$@]+))([/?].*|\$request_uri.*)?$`)

func (a *AuthServer) readURL(text string) bool {
	parts := authURL.FindStringSubmatch(text)
	if parts == nil || !canExpand(parts[3]) {
		return false
	}
	if a.Scheme, a.Target = parts[1], parts[3]; parts[2] == "" {
		return true
	}
	u, err := url.Parse(a.Scheme + "://" + parts[2])
	if err != nil || u.Hostname() == "" || len(u.Host) > maxHost {
		return false
	}
	port, err := strconv.ParseUint(cmp.Or(u.Port(), map[string]string{"http": "80", "https": "443"}[a.Scheme]), 10, 16)
	a.Backend.Host, a.Backend.Port.Number = strings.ToLower(u.Hostname()), int32(port)
	return err == nil && port != 0
}

// addWayBack adds the client's URL to that of the page for signing in, unless this has the parameter.
func addWayBack(signIn, param string) string {
	_, query, hasQuery := strings.Cut(signIn, "?")
	if value, _ := findParameter(query, param); signIn == "" || value != "" {
		return signIn
	}
	separator := "?"
	if hasQuery {
		separator = "&"
	}
	return signIn + separator + param + "=$scheme://$http_host$escaped_request_uri"
}

// readAuthSnippet returns the headers that an auth-snippet sets. That is all it may do.
func (g *guardReader) readAuthSnippet() (out []Field) {
	text, _ := g.readText("auth-snippet")
	tokens := slices.DeleteFunc(regexp.MustCompile(nginxToken).FindAllString(text, -1), func(token string) bool { return token[0] == '#' })
	for words := range slices.Chunk(tokens, 4) {
		if len(words) < 4 || words[0] != "proxy_set_header" || words[3] != ";" || isNoHeader(strings.Trim(words[1], `"'`)) || !canExpand(words[2]) || len(out) == maxAuthHeaders {
			g.noteFault("auth-snippet", "may contain only proxy_set_header with supported variables")
			return nil
		}
		out = append(out, Field{Name: http.CanonicalHeaderKey(strings.Trim(words[1], `"'`)), Value: strings.Trim(words[2], `"'`)})
	}
	return out
}

// FindAuthTarget returns the path and query by which the rule's [AuthServer] is asked; nil: a variable has put
// ".." into the path.
func (r *Rule) FindAuthTarget(v Visit) *url.URL {
	path, query, _ := strings.Cut(r.Expand(r.Options.Access.Server.Target, v), "?")
	return newExpandedTarget(path, query)
}

// FindAuthRule returns the rule that serves a request to the [AuthServer] of guarded; nil: there is none. A rule
// that only catches what others leave is not taken for the server, since it may answer 200 to all.
//
// Any namespace can claim any host and path, and nothing tells the server's from an impostor. So a rule of another one is
// taken only if guarded or trusted names that; else stranger is true. To pass over it would not do: it may be the
// server's, and the next rule a site's.
func (t *Table) FindAuthRule(guarded *Rule, host string, r *http.Request, trusted []string) (found *Rule, stranger bool) {
	server := guarded.Options.Access.Server
	found, own := t.Find(host, r), server.Backend.Host == ""
	if found == nil || found.fallback || own && found.host != guarded.host || !own && found.host == "" {
		return nil, false
	}
	switch namespace, a := found.Owner.Namespace, &found.Options.Access; {
	case namespace == guarded.Owner.Namespace:
	case !own && (len(a.Allowed) > 0 || a.Certificate != nil): // a tenant could borrow the address or the certificate of its visitors
		return nil, false
	case !slices.Contains(server.namespaces, namespace) && !slices.Contains(trusted, namespace):
		return nil, true
	}
	return found, false
}
