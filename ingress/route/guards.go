package route

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
)

// serveWithoutAnnotation lists, with commas between them, the annotations that are not to close an Ingress. It
// names each, so that a guard which is added later closes it again.
const serveWithoutAnnotation = "mesh.skein.dev/serve-without"

// isForController reports whether an annotation is one of a known ingress controller.
func isForController(key string) bool {
	domain, name, _ := strings.Cut(key, "/")
	switch domain {
	case "kubernetes.io":
		return name == "ingress.allow-http"
	case "zalando.org":
		return strings.HasPrefix(name, "skipper-")
	}
	return slices.ContainsFunc([]string{
		"ingress.kubernetes.io", // with those of ingress-nginx, Traefik, AWS, Azure, Caddy and others below it
		"nginx.org", "nginx.com", "f5.com", "haproxy.org", "haproxy.com", "haproxy-ingress.github.io", "haproxy.router.openshift.io",
		"konghq.com", "projectcontour.io", "ingress.cilium.io", "apisix.apache.org", "higress.io", "ingress.pomerium.io", "ngrok.com", "bunkerweb.io",
	}, func(known string) bool { return domain == known || strings.HasSuffix(domain, "."+known) })
}

// restrictsAccess reports whether an annotation of a known controller may keep clients out. It goes by the words
// in the name, not by a list of names, which would be out of date with each release of one of them.
func restrictsAccess(key, value string, forcesHTTPS bool) bool {
	domain, name, _ := strings.Cut(key, "/")
	name, value = strings.NewReplacer("-", "", "_", "").Replace(strings.ToLower(name)), strings.TrimSpace(value)
	has := func(words ...string) bool {
		return slices.ContainsFunc(words, func(w string) bool { return strings.Contains(name, w) })
	}
	on, _ := readBool(value)
	off := isOff(value)
	switch {
	case strings.HasPrefix(name, "limit") || has("ratelimit"): // their lists of addresses say who is exempt
		return false
	case domain+"/" == annotationPrefix && has("authcache", "authkeepalive"): // the server is asked each time
		return false
	case has("whitelist", "allowlist", "blacklist", "blocklist", "denylist", "sourcerange", "cidrs", "securitygroups"):
		return true
	case has("snippet"):
		return value != "" && (domain+"/" != annotationPrefix || !isHarmlessSnippet(value))
	case name == "router.entrypoints" || name == "frontendentrypoints": // Traefik's: others than "web" are not open to all on port 80
		all := splitList(value)
		return !slices.Contains(all, "web") && !slices.Contains(all, "http") && (!forcesHTTPS || !slices.Contains(all, "websecure"))
	case name == "router.tls":
		return !off && !forcesHTTPS
	case has("allowhttp") && !has("methods"):
		return !on && !forcesHTTPS
	case name == "protocols": // Kong's
		return !slices.Contains(splitList(value), "http") && !forcesHTTPS
	case name == "scheme": // of a load balancer of AWS
		return value != "internet-facing"
	case has("public", "unauthenticated"):
		return !on
	}
	return !off && (strings.HasSuffix(domain, ".f5.com") && has("protect") || domain == "plugins.konghq.com" || has(
		"auth", "jwt", "oidc", "apikey", "password", "allowed", "deny", "block", "csrf", "methods", "privateip", // who comes in
		"middleware", "plugin", "modules", "policy", "policies", "filter", "predicate", "configbackend", "configfrontend", // whatever these do
		"waf", "modsecurity", "owasp", "tls.options", "clientca", "clientcert", "tlscacert", "sslverify", "verifyca", "serverca",
	) && !has("cors", "buffer", "loadbalanc", "lbpolicy", "sslpolicy", "trafficpolicy"))
}

func isOff(value string) bool {
	on, isBool := readBool(value)
	return isBool && !on || strings.EqualFold(value, "off") || strings.EqualFold(value, "none")
}

func splitList(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(", \t\r\n", r) })
}

// nginxToken matches a comment, a quoted text, a word or what ends a directive, in nginx's configuration. Only
// at the start of a word do "#" and quotes have their meaning.
const nginxToken = `#.*|"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|(?:\$\{\w+\}|[^\s;{}])+|[;{}]`

// isHarmlessSnippet reports whether all directives of a snippet for nginx are known to refuse no request.
func isHarmlessSnippet(text string) bool {
	tokens, first := regexp.MustCompile(nginxToken).FindAllString(text, -1), true
	for n, token := range tokens {
		switch {
		case token[0] == '#':
		case token == ";" || token == "{" || token == "}":
			first = true
		case strings.Contains(token, "ssl_client_"), strings.Contains(token, "remote_user"): // the client could send that header itself
			return false
		case !first:
		case isHarmlessDirective(token), token == "return" && n+1 < len(tokens) && (tokens[n+1] == "204" || tokens[n+1] == "301"):
			first = false
		default:
			return false
		}
	}
	return true
}

func isHarmlessDirective(name string) bool {
	if strings.HasSuffix(name, "_input_headers") { // the pod would get the client's
		return false
	}
	return slices.Contains([]string{
		"if", "location", "set", "add_header", "expires", "charset", "access_log", "error_log", "log_not_found", "server_tokens", "default_type",
		"proxy_set_header", "proxy_hide_header", "proxy_pass_header", "proxy_http_version", "proxy_redirect", "proxy_request_buffering",
	}, name) || strings.HasSuffix(name, "_timeout") || slices.ContainsFunc([]string{
		"more_set_", "more_clear_", "gzip", "brotli", "sub_filter", "client_", "proxy_buffer", "proxy_cache", "proxy_cookie_",
	}, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// listForeign returns the annotations of known controllers that are not carried out, sorted. Charts set some
// for several controllers alike: one that says what one for ingress-nginx does is carried out with that.
func listForeign(i *networkingv1.Ingress) []string {
	known := knownAnnotations()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(i.Annotations)), func(key string) bool {
		_, name, _ := strings.Cut(key, "/")
		twin, has := i.Annotations[annotationPrefix+name]
		return !isForController(key) || has && twin == i.Annotations[key] && slices.Contains(known, name)
	})
}
