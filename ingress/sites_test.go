package ingress_test

const (
	annsPassword = "\nAuthorization: Basic YW5uOnBhc3N3b3Jk"
	upgradeTo    = "\nConnection: Upgrade\nUpgrade: "
	nobodyHere   = " allowlist-source-range=203.0.113.0/24"
)

// listSites returns the table that Skein is held to in every run, and nginx and Traefik by `make ingress-oracle`.
func listSites() []site {
	return []site{
		{"plain", []string{"Prefix /"}, `location / { PASS }`, []exchange{
			{request: "GET /?z=1&a=b%20c", want: "200 /?z=1&a=b%20c"},
			{request: "GET /?p=notes.git;a=summary", want: "200 /?p=notes.git;a=summary"},
			{request: "GET /?width=50%&page=2", want: "200 /?width=50%&page=2"},
			{request: "GET /a?", want: "200 /a?"},
			{request: "GET /a%2Fb/%7e%41;v=1/(x)", want: "200 /a%2Fb/%7e%41;v=1/(x)"},
			{request: "GET /a%2Fb|{c}^é", want: "200 /a%2Fb|{c}^é"},
			{request: "GET //a//b%2F", want: "200 //a//b%2F"},
			{request: "GET /untyped", want: "200 /untyped"},
			{request: "GET /\nProxy: http://evil.example\nAuthorization: Bearer x", want: "200 / Authorization=Bearer x"},
			{request: "GET /" + upgradeTo + "websocket", want: "101 / Upgrade=websocket"},
			{request: "POST /" + upgradeTo + "tailscale-control-protocol", want: "101 / Upgrade=tailscale-control-protocol"},
			{request: "POST /" + upgradeTo + "SPDY/3.1", want: "101 / Upgrade=SPDY/3.1"},
			{request: "GET /" + upgradeTo + "a/2, a/1", want: "101 / Upgrade=a/2, a/1"},
			{request: "POST /trailer\nTrailer: Sum", want: "200 /trailer trailer=1 2", nginx: "200 /trailer"},
			// These could lead past a rule.
			{request: "GET /" + upgradeTo + "a, H2C", want: "200 /", nginx: "101 / Upgrade=a, H2C"},
			{request: `GET /a\b#c`, want: "200 /a%5Cb%23c", nginx: `200 /a\b#c`},
			{request: "GET /a/../b", want: "404", nginx: "200 /a/../b"},
		}},
		{"same", []string{"Prefix / rewrite-target=/", "Prefix /app rewrite-target=/app"}, `location / { PASS }`, []exchange{
			{request: "GET /static/app.js", want: "200 /static/app.js"},
			{request: "GET /app/x.css", want: "200 /app/x.css"},
		}},
		{"rewrite", []string{
			"ImplementationSpecific /api(/|$)(.*) rewrite-target=/$2 x-forwarded-prefix=/api", "ImplementationSpecific /app/.* rewrite-target=/",
			"ImplementationSpecific /find/(.*) rewrite-target=/search?q=$1", "ImplementationSpecific /out/(.*) rewrite-target=https://new.example/$1",
			"ImplementationSpecific /pub(.*) rewrite-target=/files/$1", "Prefix /old rewrite-target=/new",
		}, `location ~* "^/api(/|$)(.*)" { rewrite "(?i)/api(/|$)(.*)" /$2 break; proxy_set_header X-Forwarded-Prefix /api; PASS }
			location ~* "^/app/.*" { rewrite "(?i)/app/.*" / break; PASS }
			location ~* "^/find/(.*)" { rewrite "(?i)/find/(.*)" /search?q=$1 break; PASS }
			location ~* "^/out/(.*)" { rewrite "(?i)/out/(.*)" https://new.example/$1 break; PASS }
			location ~* "^/pub(.*)" { rewrite "(?i)/pub(.*)" /files/$1 break; PASS }
			location ~* "^/old" { rewrite "(?i)/old" /new break; PASS }`, []exchange{
			{request: "GET /API/v1?a=1;b", want: "200 /v1?a=1;b X-Forwarded-Prefix=/api"},
			{request: "GET /api/a%20b%3F%25(c)%2Fd", want: "200 /a%20b%3F%25(c)/d X-Forwarded-Prefix=/api"},
			{request: "GET /app/x", want: "200 /"},
			{request: "GET /find/a%26b?page=2", want: "200 /search?q=a%26b&page=2"},
			{request: "GET /out/a?b", want: "302 https://new.example/a?b"},
			{request: "GET /older/x", want: "200 /new"},
			{request: "GET /pub../secret", want: "400", nginx: "200 /files/../secret"},
		}},
		{"chars", []string{"Prefix /", "ImplementationSpecific /admin" + nobodyHere, "Prefix /staff" + nobodyHere}, `location / { PASS }
			location /admin { deny all; PASS } location /staff/ { deny all; PASS } location = /staff { deny all; PASS }`, []exchange{
			{request: "GET /admin.php", want: "403"},
			{request: "GET /admin;x/users", want: "403"},
			{request: "GET /%61dmin", want: "403"},
			{request: "GET /ADMIN", want: "200 /ADMIN"},
			{request: "GET /staff/x", want: "403"},
			{request: "GET /staffing", want: "200 /staffing"},
		}},
		{"regex", []string{"Prefix / use-regex=true", "ImplementationSpecific /(admin|metrics)" + nobodyHere, "Prefix /private" + nobodyHere}, `
			location ~* "^/(admin|metrics)" { deny all; PASS } location ~* "^/private" { deny all; PASS } location ~* "^/" { PASS }`, []exchange{
			{request: "GET /metrics", want: "403"},
			{request: "GET /PRIVATE", want: "403"},
			{request: "GET /else", want: "200 /else"},
		}},
		{"basic", []string{"Prefix / auth-type=basic auth-secret=users", "ImplementationSpecific /.well-known/acme-challenge/t auth-type=basic auth-secret=users force-ssl-redirect=true"}, `
			location / { auth_basic x; auth_basic_user_file users; proxy_set_header Authorization ""; PASS } location /.well-known/acme-challenge/t { PASS }`, []exchange{
			{request: "GET /", want: "401"},
			{request: "GET /" + annsPassword, want: "200 /"},
			{request: "GET /.well-known/acme-challenge/t", want: "200 /.well-known/acme-challenge/t"},
			{request: "GET /.well-known/acme-challenge/other", want: "401"},
		}},
		{"secure", []string{"Prefix / tls=cert", "Prefix /second", "Prefix /open ssl-redirect=False"}, `
			location / { return 308 https://$host$request_uri; } location /open { PASS }`, []exchange{
			{request: "GET /a%2Fb|?c;d", want: "308 https://secure.example/a%2Fb|?c;d"},
			{request: "GET /second", want: "308 https://secure.example/second"},
			{request: "GET /open", want: "200 /open"},
		}},
		{"moved", []string{
			"Prefix /a permanent-redirect=https://new.example$request_uri" + nobodyHere, "Prefix /b temporal-redirect=https://new.example/x/ temporal-redirect-code=307",
			"Prefix /app app-root=/app/home", "Prefix /vhost upstream-vhost=$service_name.$namespace.internal",
		}, `if ($uri = /) { return 302 $scheme://$http_host/app/home; }
			location /a/ { deny all; return 301 https://new.example$request_uri; } location /b { return 307 https://new.example/x/; }
			location /vhost { set $vhost web.ns.internal; PASS }`, []exchange{
			{request: "GET /a/b?c", want: "301 https://new.example/a/b?c"},
			{request: "GET /b", want: "307 https://new.example/x/"},
			{request: "GET /", want: "302 /app/home"},
			{request: "GET /vhost", want: "200 /vhost host=web.ns.internal"},
		}},
	}
}
