package route_test

import (
	"strings"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"

	"skein.dev/skein/ingress/route"
)

// annotate returns an Ingress with annotations like "key=value|key=value". "~" stands for the prefix of ingress-nginx.
func annotate(all string) *networkingv1.Ingress {
	i := newIngress("web", "a.example", path{prefix, "/", "web"})
	for one := range strings.SplitSeq(strings.ReplaceAll(all, "~", "nginx.ingress.kubernetes.io/"), "|") {
		key, value, _ := strings.Cut(one, "=")
		i.Annotations[key] = value
	}
	return i
}

func findOptions(i *networkingv1.Ingress) route.Options {
	return route.NewTable([]*networkingv1.Ingress{i}).Find("a.example", get("/")).Options
}

func TestAGuardThatIsNotCarriedOutClosesTheIngressUntilItsOwnerSaysOtherwise(t *testing.T) {
	t.Parallel()
	for _, annotations := range []string{
		"~auth-url=sso/check", "~auth-url=", "~auth-url=http://$http_x_server/", "~auth-url=http://$host.sso/", "~auth-url=http://ann@sso", "~auth-url=http://sso:0", "~auth-url=http://sso/$what",
		"~auth-signin=https://sso", "~auth-signin=https://$what|~auth-url=http://sso", "~auth-method=get|~auth-url=http://sso", "~auth-response-headers=a:b|~auth-url=http://sso",
		"~auth-snippet=return 200;|~auth-url=http://sso", "~auth-proxy-set-headers=map|~auth-url=http://sso", "~enable-global-auth=true",
		"~auth-tls-secret=other/ca", "~auth-tls-secret=", "~auth-tls-verify-client=on", "~auth-tls-verify-client=yes|~auth-tls-secret=ca", "~auth-tls-match-cn=CN=(|~auth-tls-secret=ca",
		"~configuration-snippet=proxy_set_header Who $ssl_client_s_dn;", "~limit-rps=", "~limit-rpm=-1", "~limit-connections=1.5", "~limit-whitelist=all",
		"~whitelist-source-range= , ", "~allowlist-source-range=", "~denylist-source-range=<no value>",
		"~auth-secret=users", "~auth-type=", "~auth-type=digest|~auth-secret=users", "~auth-type=basic|~auth-secret=ns/",
		"~auth-secret-type=map|~auth-type=basic|~auth-secret=users", "~force-ssl-redirect=yes",
		"~enable-modsecurity=true", "~enable-modsecurity=", "~enable-owasp-core-rules=True", "~modsecurity-snippet=SecRuleEngine On", "~proxy-ssl-verify=on",
		"~configuration-snippet=deny all;", "~server-snippet=location /data { internal; }", "~server-snippet=if ($a) {return 403;}",
		"~configuration-snippet=add_header A a#b; auth_request /check;", "~configuration-snippet=access_by_lua_block { }",
		"traefik.ingress.kubernetes.io/router.middlewares=ns-password@kubernetescrd", "traefik.ingress.kubernetes.io/router.tls.options=mutual",
		"traefik.ingress.kubernetes.io/router.entrypoints=websecure", "traefik.ingress.kubernetes.io/router.tls=true",
		"traefik.ingress.kubernetes.io/router.entrypoints=internal|~force-ssl-redirect=true",
		"ingress.kubernetes.io/auth-type=basic", "ingress.kubernetes.io/whitelist-source-range=10.0.0.0/8|~whitelist-source-range=0.0.0.0/0",
		"haproxy.org/allow-list=10.0.0.0/8", "haproxy.org/backend-config-snippet=http-request deny", "haproxy-ingress.github.io/oauth=oauth2_proxy",
		"haproxy.router.openshift.io/ip_whitelist=10.0.0.1", "nginx.org/basic-auth-secret=users", "nginx.com/jwt-key=key", "konghq.com/plugins=key-auth",
		"alb.ingress.kubernetes.io/scheme=internal", "alb.ingress.kubernetes.io/inbound-cidrs=10.0.0.0/8", "alb.ingress.kubernetes.io/auth-type=oidc",
		"appgw.ingress.kubernetes.io/use-private-ip=true", "k8s.apisix.apache.org/blocklist-source-range=10.0.0.1", "zalando.org/skipper-filter=basicAuth()",
		"ingress.pomerium.io/allow_any_authenticated_user=true", "kubernetes.io/ingress.allow-http=false",
	} {
		i := annotate(annotations)
		key, _, _ := strings.Cut(strings.ReplaceAll(annotations, "~", "nginx.ingress.kubernetes.io/"), "=") // the first one closes it
		i.Annotations["mesh.skein.dev/serve-without"] = "other"
		if told := strings.Join(route.ListClosed(i), ", "); findOptions(i).Access.Closed == "" || !strings.Contains(told, key) || !strings.Contains(told, "serve-without") {
			t.Errorf("%s: want it closed, and an event with the name and the remedy; got %q", annotations, told)
		}
		i.Annotations["mesh.skein.dev/serve-without"] = "other, " + key
		if why := findOptions(i).Access.Closed; why != "" || route.ListClosed(i) != nil {
			t.Errorf("%s: it stays closed: %s", annotations, why)
		}
	}
}

func TestWhatKeepsNobodyOutIsOnlyNamed(t *testing.T) {
	t.Parallel()
	for annotations, named := range map[string]int{
		"~limit-rate=5|~limit-whitelist=10.0.0.0/8": 1, "~auth-url=http://sso|~auth-cache-key=$http_cookie|~auth-cache-duration=200 5m|~auth-keepalive=5": 3,
		"~enable-modsecurity=false": 1, "~enable-global-auth=false": 1, "~proxy-ssl-verify=off": 1, "~server-snippet=": 1,
		"~configuration-snippet=# deny all;\nmore_set_headers \"X-Frame-Options: deny; a\";\nif ($a) { add_header B ${b}; return 204; }": 1,
		"~proxy-body-size=1Mi": 1, "~proxy-read-timeout=1s": 1, "~canary-weight=100%": 1, "~backend-protocol=FCGI": 1, "~enable-cors=yes": 1,
		"traefik.ingress.kubernetes.io/router.entrypoints=web, websecure":                                                                1,
		"traefik.ingress.kubernetes.io/router.entrypoints=websecure|traefik.ingress.kubernetes.io/router.tls=true|~force-ssl-redirect=1": 2,
		"alb.ingress.kubernetes.io/scheme=internet-facing|alb.ingress.kubernetes.io/ssl-policy=a|haproxy.org/cors-allow-methods=GET":     3,
		"ingress.kubernetes.io/whitelist-source-range=10.0.0.0/8|~whitelist-source-range=10.0.0.0/8":                                     0,
		"kubernetes.io/ingress.class=skein|cert-manager.io/private-key-rotation-policy=Always|example.com/author=ann":                    0,
	} {
		i := annotate(annotations)
		if why, got := findOptions(i).Access.Closed, route.ListUnknown(i); why != "" || len(got) != named {
			t.Errorf("%s: closed for %q, named are %v", annotations, why, got)
		}
	}
}

func TestServingWithoutAnAnnotationLiftsNoGuardThatIsCarriedOut(t *testing.T) {
	t.Parallel()
	a := findOptions(annotate("~whitelist-source-range=10.0.0.0/8|~auth-url=x|mesh.skein.dev/serve-without=~auth-url,~whitelist-source-range")).Access
	if a.Closed != "" || len(a.Allowed) != 1 {
		t.Errorf("got %+v", a)
	}
}

func TestAnAuthURLBorrowsNoVisitorsRightsForAnotherNamespace(t *testing.T) {
	t.Parallel()
	for annotation, allowed := range map[string]bool{"~limit-rps=1": true, "~allowlist-source-range=10.0.0.0/8": false, "~auth-tls-secret=ca": false} {
		theirs := annotate(annotation)
		theirs.Namespace, theirs.Spec.Rules[0].Host = "other", "b.example"
		table := route.NewTable([]*networkingv1.Ingress{annotate("~auth-url=https://b.example/"), theirs})
		if got, _ := table.FindAuthRule(table.Find("a.example", get("/")), "b.example", get("/"), []string{"other"}); (got != nil) != allowed {
			t.Errorf("an Ingress with %s is asked: %t", annotation, got != nil)
		}
	}
}

func TestBooleansAreReadAsIngressNginxReadsThem(t *testing.T) {
	t.Parallel()
	if o := findOptions(annotate("~force-ssl-redirect=True|~enable-access-log=0")); !o.ForceHTTPS || !o.Unlogged {
		t.Errorf("got %+v", o)
	}
}
