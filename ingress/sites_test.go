package ingress_test

const (
	siteUsers    = "ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=\n"
	annsPassword = "\nAuthorization: Basic YW5uOnBhc3N3b3Jk"
	upgradeTo    = "\nConnection: Upgrade\nUpgrade: "
	nobodyHere   = " allowlist-source-range=203.0.113.0/24"
	ssoHost      = "sso.ns.svc.cluster.local"
	askSSO       = " auth-url=http://" + ssoHost + "/check auth-response-headers=X-User"
)

// listSites returns the table that Skein is held to in every run, and nginx and Traefik by `make ingress-oracle`.
// Where the two disagree Skein follows nginx, for which the annotations were written.
func listSites() []site {
	return []site{
		{"plain", []string{"Prefix /"}, `location / { PASS }`, []exchange{
			{request: "GET /?z=1&a=b%20c", want: "200 /?z=1&a=b%20c"},
			{request: "GET /?p=notes.git;a=summary", want: "200 /?p=notes.git;a=summary", traefik: "200 /?p=notes.git&a=summary"},
			{request: "GET /?width=50%&page=2", want: "200 /?width=50%&page=2"},
			{request: "GET /a?", want: "200 /a?"},
			{request: "GET /a%2Fb/%7e%41;v=1/(x)", want: "200 /a%2Fb/%7e%41;v=1/(x)", traefik: "200 /a%2Fb/~A;v=1/(x)"},
			{request: "GET /a%2Fb|{c}^é", want: "200 /a%2Fb|{c}^é", traefik: "200 /a/b%7C%7Bc%7D%5E%C3%A9"},
			{request: "GET //a//b%2F", want: "200 //a//b%2F", traefik: "200 /a/b%2F"},
			{request: "GET /untyped", want: "200 /untyped"},
			{request: "GET /\nProxy: http://evil.example\nAuthorization: Bearer x", want: "200 / Authorization=Bearer x", traefik: "200 / Authorization=Bearer x Proxy=http://evil.example"},
			{request: "GET /" + upgradeTo + "websocket", want: "101 / Upgrade=websocket"},
			{request: "POST /" + upgradeTo + "tailscale-control-protocol", want: "101 / Upgrade=tailscale-control-protocol"},
			{request: "POST /" + upgradeTo + "SPDY/3.1", want: "101 / Upgrade=SPDY/3.1"},
			{request: "GET /" + upgradeTo + "a/2, a/1", want: "101 / Upgrade=a/2, a/1", traefik: "500"},
			{request: "POST /trailer\nTrailer: Sum", want: "200 /trailer trailer=1 2", nginx: "200 /trailer", traefik: "200 /trailer 2"},
			{request: "TRACE /", want: "405", traefik: "200 /"},
			{request: "CONNECT plain.example:80", want: "405", nginx: "400", traefik: "200 /"},
			// These could lead past a rule.
			{request: "GET /" + upgradeTo + "a, H2C", want: "200 /", nginx: "101 / Upgrade=a, H2C", traefik: "500"},
			{request: `GET /a\b#c`, want: "200 /a%5Cb%23c", nginx: `200 /a\b#c`, traefik: "400"},
			{request: "GET /a/../b", want: "404", nginx: "200 /a/../b", traefik: "200 /b"},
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
			{request: "GET /API/v1?a=1;b", want: "200 /v1?a=1;b X-Forwarded-Prefix=/api", traefik: "200 /v1?a=1&b X-Forwarded-Prefix=/api"},
			{request: "GET /api/a%20b%3F%25(c)%2Fd", want: "200 /a%20b%3F%25(c)/d X-Forwarded-Prefix=/api", traefik: "200 /a%20b%3F%25(c)%2Fd X-Forwarded-Prefix=/api"},
			{request: "GET /app/x", want: "200 /"},
			{request: "GET /find/a%26b?page=2", want: "200 /search?q=a%26b&page=2", traefik: "200 /search%3Fq=a&b?page=2"},
			{request: "GET /out/a?b", want: "302 https://new.example/a?b"},
			{request: "GET /older/x", want: "200 /new", traefik: "200 /newer/x"},
			{request: "GET /pub../secret", want: "400", nginx: "200 /files/../secret", traefik: "200 /files/../secret"},
		}},
		{"chars", []string{"Prefix /", "ImplementationSpecific /admin" + nobodyHere, "Prefix /staff" + nobodyHere}, `location / { PASS }
			location /admin { deny all; PASS } location /staff/ { deny all; PASS } location = /staff { deny all; PASS }`, []exchange{
			{request: "GET /admin.php", want: "403", traefik: "200 /admin.php"},
			{request: "GET /admin;x/users", want: "403", traefik: "200 /admin;x/users"},
			{request: "GET /%61dmin", want: "403"},
			{request: "GET /ADMIN", want: "403", nginx: "200 /ADMIN", traefik: "200 /ADMIN"},
			{request: "GET /staff;x", want: "403", nginx: "200 /staff;x", traefik: "200 /staff;x"},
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
			{request: "GET /" + annsPassword, want: "200 /", traefik: "200 / Authorization=Basic YW5uOnBhc3N3b3Jk"},
			{request: "GET /.well-known/acme-challenge/t", want: "200 /.well-known/acme-challenge/t", traefik: "308 https://basic.example/.well-known/acme-challenge/t"},
			{request: "GET /.well-known/acme-challenge/other", want: "401"},
		}},
		{"sso", []string{
			"Prefix /api" + askSSO, "Prefix /app" + askSSO + " auth-signin=https://login.example/start", "Prefix /own" + askSSO + " auth-signin=https://$host/start?rd=$escaped_request_uri",
			"Prefix /near" + askSSO + " satisfy=any allowlist-source-range=127.0.0.1", "Prefix /far" + askSSO + " satisfy=any" + nobodyHere, "Prefix /both" + askSSO + nobodyHere,
		}, `location /api { AUTH PASS } location /app { AUTH error_page 401 = @app; PASS } location /own { AUTH error_page 401 = @own; PASS }
			location /near { allow 127.0.0.1; deny all; satisfy any; AUTH PASS } location /far { deny all; satisfy any; AUTH PASS } location /both { deny all; AUTH PASS }
			location @app { add_header Set-Cookie $auth_cookie; return 302 https://login.example/start?rd=$scheme://$http_host%2Fapp%3Fa%3D1; }
			location @own { return 302 https://$host/start?rd=%2Fown; }`, []exchange{ // Debian's nginx has no set_escape_uri
			{request: "GET /api", want: "401"},
			{request: "GET /api\nTicket: 403", want: "403"},
			{request: "GET /api\nTicket: 302", want: "500", traefik: "302"},
			{request: "GET /api\nTicket: 404", want: "500", traefik: "404"},
			{request: "DELETE /api?a;b\nTicket: 202\nX-User: root", want: "200 /api?a;b X-User=GET,/check,DELETE,http://sso.example/api?a;b", traefik: "200 /api?a&b X-User=GET,/check,,"},
			{request: "GET /api\nTicket: 200\nX-Original-Url: http://open.example/\nConnection: X-User", want: "200 /api X-User=GET,/check,GET,http://sso.example/api", traefik: "200 /api X-User=GET,/check,,http://open.example/"},
			{request: "GET /api\nTicket: 200\nAnonymous: 1\nX-User: root\nX_User: root", want: "200 /api", traefik: "200 /api X_User=root"},
			{request: "GET /api\nTicket: 200\nAnonymous: 1\nRenew: 1", want: "200 /api session=new", traefik: "200 /api"},
			{request: "GET /api\nTicket: 200\nAnonymous: 1" + upgradeTo + "websocket", want: "101 /api Upgrade=websocket"},
			{request: "GET /app?a=1\nRenew: 1", want: "302 https://login.example/start?rd=http://sso.example%2Fapp%3Fa%3D1 session=new", traefik: "302 https://login.example/start?rd=http://sso.example%2Fapp%3Fa%3D1"},
			{request: "GET /app\nTicket: 403", want: "403"},
			{request: "GET /own", want: "302 https://sso.example/start?rd=%2Fown"},
			{request: "GET /near\nX-User: root", want: "200 /near", traefik: "401"},
			{request: "GET /far", want: "401", traefik: "403"},
			{request: "GET /far\nTicket: 200\nAnonymous: 1", want: "200 /far", traefik: "403"},
			{request: "GET /both\nTicket: 200", want: "403"},
		}},
		{"limited", []string{"Prefix / limit-rpm=1 limit-burst-multiplier=1"}, `location / { limit_req zone=rpm burst=1 nodelay; PASS }`, []exchange{
			{request: "GET /1", want: "200 /1"},
			{request: "GET /2", want: "200 /2", traefik: "429"},
			{request: "GET /3\nX-Forwarded-For: 203.0.113.7", want: "503", traefik: "429"},
		}},
		{"secure", []string{"Prefix / tls=cert", "Prefix /second", "Prefix /open ssl-redirect=False"}, `
			location / { return 308 https://$host$request_uri; } location /open { PASS }`, []exchange{
			{request: "GET /a%2Fb|?c;d", want: "308 https://secure.example/a%2Fb|?c;d", traefik: "308 https://secure.example/a/b%7C?c;d"},
			{request: "GET /second", want: "308 https://secure.example/second", traefik: "200 /second"},
			{request: "GET /open", want: "200 /open"},
		}},
		{"moved", []string{
			"Prefix /a permanent-redirect=https://new.example$request_uri" + nobodyHere, "Prefix /b temporal-redirect=https://new.example/x/ temporal-redirect-code=307",
			"Prefix /app app-root=/app/home", "Prefix /vhost upstream-vhost=$service_name.$namespace.internal",
		}, `if ($uri = /) { return 302 $scheme://$http_host/app/home; }
			location /a/ { deny all; return 301 https://new.example$request_uri; } location /b { return 307 https://new.example/x/; }
			location /vhost { set $vhost web.ns.internal; PASS }`, []exchange{
			{request: "GET /a/b?c", want: "301 https://new.example/a/b?c", traefik: "301 https://new.example"},
			{request: "GET /b", want: "307 https://new.example/x/"},
			{request: "GET /", want: "302 /app/home", traefik: "404"},
			{request: "GET /vhost", want: "200 /vhost host=web.ns.internal"},
		}},
	}
}
