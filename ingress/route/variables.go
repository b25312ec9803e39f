package route

import (
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"strconv"
	"strings"
)

// Visit is a request, and how its client has come.
type Visit struct {
	Request *http.Request
	Client  netip.Addr
	// Scheme, Host and Port are as the client knows them. Host has no port.
	Scheme, Host string
	Port         int
	// RequestID is the client's X-Request-ID, or one that was made for it. Only Ingresses have one.
	RequestID string
}

// Target returns the path and the query as the client wrote them.
func (v Visit) Target() string {
	u := v.Request.URL
	if u.RawQuery != "" || u.ForceQuery {
		return rawPath(u) + "?" + u.RawQuery
	}
	return rawPath(u)
}

// URLHost returns Host as a URL has it.
func (v Visit) URLHost() string {
	if strings.Contains(v.Host, ":") {
		return "[" + v.Host + "]"
	}
	return v.Host
}

// maxVariables bounds how often an annotation may repeat what the client has sent.
const maxVariables = 16

// variable matches one of nginx: $1, $host or ${host}.
var variable = regexp.MustCompile(`\$(\d|\w+|\{\w+\})`)

// Expand replaces nginx's variables in the value of an annotation. Groups of the rule's path are escaped as
// in a URL. Unknown variables, and those past [maxVariables], are empty.
func (r *Rule) Expand(text string, v Visit) string { return r.expandVariables(text, v, "%?") }

func (r *Rule) expandVariables(text string, v Visit, escapeInGroups string) string {
	if !strings.Contains(text, "$") {
		return text
	}
	var groups []string
	if p := r.Match.Path.Pattern; p != nil {
		groups = p.FindStringSubmatch(mergeSlashes(v.Request.URL.Path))
	}
	count := 0
	return variable.ReplaceAllStringFunc(text, func(name string) string {
		if count++; count > maxVariables {
			return ""
		}
		name = strings.Trim(name, "${}")
		if n, err := strconv.Atoi(name); err == nil && n < len(groups) {
			return escapeURL(groups[n], escapeInGroups)
		}
		value, _ := r.findVariable(name, v)
		return value
	})
}

func (r *Rule) findVariable(name string, v Visit) (value string, known bool) {
	switch u := v.Request.URL; name {
	case "scheme", "pass_access_scheme":
		return v.Scheme, true
	case "host", "server_name":
		return normalizeHost(v.URLHost()), true
	case "http_host", "best_http_host":
		return v.Request.Host, true
	case "server_port", "pass_port":
		return strconv.Itoa(v.Port), true
	case "remote_addr":
		return v.Client.String(), true
	case "req_id", "request_id":
		return v.RequestID, true
	case "request_method":
		return v.Request.Method, true
	case "request_uri":
		return v.Target(), true
	case "escaped_request_uri":
		return EscapeComponent(v.Target()), true
	case "uri":
		return escapeURL(mergeSlashes(u.Path), "%?"), true
	case "args", "query_string":
		return u.RawQuery, true
	case "is_args":
		return "?"[:min(len(u.RawQuery), 1)], true
	case "namespace":
		return r.Owner.Namespace, true
	case "ingress_name":
		return r.Owner.Name, true
	case "service_name":
		return r.Backends[0].Service.Name, true
	case "service_port":
		if port := r.Backends[0].Port; port.Name != "" {
			return port.Name, true
		}
		return strconv.Itoa(int(r.Backends[0].Port.Number)), true
	}
	if header, ok := strings.CutPrefix(name, "http_"); ok {
		return v.Request.Header.Get(strings.ReplaceAll(header, "_", "-")), true
	}
	return "", len(name) == 1 && name[0] >= '0' && name[0] <= '9'
}

// EscapeComponent escapes all but letters, digits and "-_.~".
func EscapeComponent(text string) string {
	return strings.ReplaceAll(url.QueryEscape(text), "+", "%20")
}

// canExpand reports whether [Rule.Expand] has a value for all variables of a text.
func canExpand(text string) bool {
	r, v := &Rule{Backends: []Backend{{}}}, Visit{Request: &http.Request{URL: &url.URL{}}}
	all := variable.FindAllString(text, maxVariables+1)
	for _, name := range all {
		if _, known := r.findVariable(strings.Trim(name, "${}"), v); !known {
			return false
		}
	}
	return len(all) <= maxVariables
}
