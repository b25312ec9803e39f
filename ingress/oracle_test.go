package ingress_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// The tests of this file hold the table of [listSites] against real programs. `make ingress-oracle` runs them.

func findOracle(t *testing.T, variable string) string {
	t.Helper()
	if os.Getenv("NIGHTLY") == "" || os.Getenv(variable) == "" {
		t.Skip("it needs NIGHTLY=1, and the program's path in " + variable + ": run `make ingress-oracle`")
	}
	return os.Getenv(variable)
}

func findFreeAddress(t *testing.T) string {
	t.Helper()
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().String()
}

// startOracle runs a program until the test ends, and waits until it serves the first site at an address.
func startOracle(t *testing.T, at, program string, args ...string) {
	t.Helper()
	var output bytes.Buffer
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Stdout, cmd.Stderr, cmd.Env = &output, &output, []string{"HOME=" + t.TempDir()} // without a proxy or a kubeconfig
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if _ = cmd.Wait(); t.Failed() { // it has been killed
			t.Log(output.String())
		}
	})
	for range 600 {
		if conn, err := (&net.Dialer{}).DialContext(t.Context(), "tcp", at); err == nil && sendRaw(conn, "plain.example", "GET /") == "200 /" {
			return
		}
		<-time.After(100 * time.Millisecond)
	}
	t.Fatal(program, " does not serve")
}

// nginxConf, nginxPass and nginxAuth follow the template of ingress-nginx, without its Lua.
const (
	nginxConf = `daemon off; master_process off; pid nginx.pid; error_log stderr; events {}
http {
	access_log off; client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
	map $http_upgrade $connection_upgrade { default upgrade; '' ''; }
	limit_req_zone $binary_remote_addr zone=rpm:1m rate=1r/m;
	%s
}`
	nginxServer = `server { listen %s; server_name %s.example; set $vhost $http_host; %s
	location = /_auth {
		internal; proxy_pass_request_body off; proxy_set_header Content-Length ""; proxy_http_version 1.1;
		proxy_set_header X-Original-URL $scheme://$http_host$request_uri; proxy_set_header X-Original-Method $request_method;
		proxy_pass http://%s/check;
	} }
`
	nginxPass = `proxy_http_version 1.1; proxy_set_header Host $vhost; proxy_set_header Proxy "";
		proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection $connection_upgrade; proxy_pass http://%s;`
	nginxAuth = `auth_request /_auth; auth_request_set $auth_cookie $upstream_http_set_cookie; add_header Set-Cookie $auth_cookie;
		auth_request_set $user $upstream_http_x_user; proxy_set_header X-User $user;`
)

func TestOracleNginx(t *testing.T) {
	program, dir, at := findOracle(t, "NGINX"), t.TempDir(), findFreeAddress(t)
	directives, sso := strings.NewReplacer("PASS", fmt.Sprintf(nginxPass, startEcho(t, echoRequest)), "AUTH", nginxAuth), startEcho(t, judgeRequest)
	var servers strings.Builder
	for _, s := range listSites() {
		fmt.Fprintf(&servers, nginxServer, at, s.name, directives.Replace(s.nginx), sso)
	}
	for name, text := range map[string]string{"nginx.conf": fmt.Sprintf(nginxConf, &servers), "users": siteUsers} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	startOracle(t, at, program, "-p", dir, "-c", filepath.Join(dir, "nginx.conf"))
	checkSites(t, at, func(e exchange) string { return e.nginx })
}

// Traefik reads the very objects that Skein does, with its provider for the annotations of ingress-nginx.
func TestOracleTraefik(t *testing.T) {
	program, at, sso := findOracle(t, "TRAEFIK"), findFreeAddress(t), startEcho(t, judgeRequest)
	api := serveObjects(t, describeSites(startEcho(t, echoRequest), sso), strings.NewReplacer(ssoHost, sso))
	const provider = "--providers.kubernetesingressnginx."
	startOracle(t, at, program, "--global.checknewversion=false", "--global.sendanonymoususage=false",
		"--entrypoints.web.address="+at, "--entrypoints.websecure.address="+findFreeAddress(t), "--entrypoints.websecure.http.tls=true",
		provider+"endpoint=http://"+api, provider+"watchingresswithoutclass=true", provider+"strictvalidatepathtype=false",
		provider+"httpentrypoint=web", provider+"httpsentrypoint=websecure")
	checkSites(t, at, func(e exchange) string { return e.traefik })
}

// serveObjects is an API server that only lists. edit changes the text of its answers.
func serveObjects(t *testing.T, objects []runtime.Object, edit *strings.Replacer) string {
	t.Helper()
	byResource := map[string][]runtime.Object{}
	for _, obj := range objects {
		resource := "ingresses"
		switch obj := obj.(type) {
		case *corev1.Service:
			resource = "services"
		case *corev1.Secret:
			resource = "secrets"
		case *discoveryv1.EndpointSlice:
			resource, obj.Endpoints[0].Conditions = "endpointslices", discoveryv1.EndpointConditions{Ready: new(true), Serving: new(true)}
		}
		byResource[resource] = append(byResource[resource], obj)
	}
	return startEcho(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch query := r.URL.Query(); {
		case query.Has("sendInitialEvents"): // the client then lists
			w.WriteHeader(http.StatusBadRequest)
		case query.Has("watch"):
			_ = http.NewResponseController(w).Flush()
			<-r.Context().Done()
		default:
			items, _ := json.Marshal(byResource[path.Base(r.URL.Path)])
			fmt.Fprintf(w, `{"metadata": {"resourceVersion": "1"}, "items": %s}`, edit.Replace(string(items)))
		}
	})
}
