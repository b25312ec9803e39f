package provider

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	meshv1 "skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/controllers/nodegroup/plan"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func expectError(t *testing.T, err error, words string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), words) {
		t.Errorf("got %v, want %q", err, words)
	}
}

func TestACommandGetsItsTokenOnStandardInputAndNothingOfTheDaemon(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("SECRET", "of the daemon")
	must(t, os.WriteFile(filepath.Join(dir, "rack"), []byte(`#!/bin/sh
case $1 in
list) cat machines;;
create) read token; echo "$* $token $SKEIN_JOIN_ADDRESS [$SECRET]" >>log; [ $3 = good ] || { echo "no room for $token" >&2; exit 1; };;
delete) echo "$*" >>log; [ $3 != slow ] || sleep 600;;
esac`), 0o700))
	p, err := Find(dir, "rack", "big")
	must(t, err)
	invite := func(full bool) (string, string, error) { return fmt.Sprint("full-", full), "192.0.2.1:6443", nil }
	must(t, p.Create(t.Context(), "good", invite))
	expectError(t, p.Create(t.Context(), "bad", invite), "rack create: exit status 1: no room for TOKEN")
	must(t, os.WriteFile(filepath.Join(dir, "rack.yaml"), []byte("fullPeers: true"), 0o600))
	p, err = Find(dir, "rack", "big")
	must(t, err)
	must(t, p.Create(t.Context(), "good", invite))
	must(t, p.Delete(t.Context(), meshv1.Machine{Name: "good", ID: "m1"}, 0, metav1.ObjectMeta{}))
	expectError(t, p.Delete(t.Context(), meshv1.Machine{Name: "--all"}, 0, metav1.ObjectMeta{}), "is not a valid name")
	log, _ := os.ReadFile(filepath.Join(dir, "log"))
	if diff := cmp.Diff("create big good full-false 192.0.2.1:6443 []\ncreate big bad full-false 192.0.2.1:6443 []\n"+
		"create big good full-true 192.0.2.1:6443 []\ndelete big m1\n", string(log)); diff != "" {
		t.Error(diff)
	}
	_, err = p.List(t.Context())
	expectError(t, err, "rack list: exit status 1")
	must(t, os.WriteFile(filepath.Join(dir, "machines"), []byte("m1\n\nm2\n"), 0o600))
	got, err := p.List(t.Context())
	if diff := cmp.Diff([]plan.Instance{{ID: "m1"}, {ID: "m2"}}, got.Instances); diff != "" || err != nil {
		t.Error(diff, err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	expectError(t, p.Delete(ctx, meshv1.Machine{Name: "slow"}, 0, metav1.ObjectMeta{}), "deadline exceeded")
}

func TestOnlyWhatTheAdministratorHasPutThereIsRun(t *testing.T) {
	dir := t.TempDir()
	program := filepath.Join(dir, "rack")
	must(t, os.WriteFile(program, nil, 0o700))
	find := func(name string) error { _, err := Find(dir, name, "g"); return err }
	expectError(t, find("../../bin/sh"), "not a valid name")
	expectError(t, find("other"), "there is no provider other")
	for _, id := range []string{"a/../../etc", "big/.", "big/"} {
		_, err := Find(dir, "rack", id)
		expectError(t, err, "between slashes")
	}
	for _, open := range []string{program, dir} {
		must(t, os.Chmod(open, 0o777))
		expectError(t, find("rack"), "is writable by users other than root")
		must(t, os.Chmod(open, 0o700))
	}
	must(t, os.WriteFile(program+".yaml", []byte("address: localhost:1"), 0o600))
	expectError(t, find("rack"), "key, cert and cacert are required")
}

// The bytes are written by hand after externalgrpc.proto.
func TestExternalGRPCIsSpokenAsItsProtoFileSays(t *testing.T) {
	replies := map[string]string{
		"NodeGroups": "\x0a\x03\x0a\x01x" + "\x0a\x07\x0a\x01g\x10\x01\x18\x09",
		"NodeGroupNodes": "\x0a\x07\x0a\x01a\x12\x02\x08\x01" + "\x0a\x07\x0a\x01b\x12\x02\x08\x03" +
			"\x0a\x11\x0a\x01c\x12\x0c\x08\x02\x12\x08\x0a\x01E\x12\x03out",
		"NodeGroupTemplateNodeInfo": "\x12\x05\x0a\x03\x0a\x01t",
		"NodeGroupTargetSize":       "\x08\x03",
		"Refresh":                   "", "NodeGroupIncreaseSize": "", "NodeGroupDeleteNodes": "", "NodeGroupDecreaseTargetSize": "",
	}
	web := httptest.NewTLSServer(http.NotFoundHandler()) // for its certificate
	web.Close()
	pair, dir := web.TLS.Certificates[0], t.TempDir()
	key, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	must(t, err)
	must(t, os.WriteFile(filepath.Join(dir, "key"), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), 0o600))
	must(t, os.WriteFile(filepath.Join(dir, "cert"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: pair.Certificate[0]}), 0o600))
	requests := make(chan string, 100)
	server := grpc.NewServer(grpc.Creds(credentials.NewTLS(&tls.Config{Certificates: []tls.Certificate{pair}, ClientAuth: tls.RequireAnyClientCert})),
		grpc.ForceServerCodec(wireCodec{}), grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
			method, _ := grpc.MethodFromServerStream(s)
			var request message
			_ = s.RecvMsg(&request)
			requests <- path.Base(method) + " " + string(request)
			reply, ok := replies[strings.TrimPrefix(method, "/clusterautoscaler.cloudprovider.v1.externalgrpc.CloudProvider/")]
			if !ok || string(request) == "\x0a\x01x" && strings.HasSuffix(method, "Info") {
				return status.Error(codes.Unimplemented, method)
			}
			return s.SendMsg(new(message(reply)))
		}))
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	go func() { _ = server.Serve(ln) }()
	t.Cleanup(server.Stop)
	must(t, os.WriteFile(filepath.Join(dir, "cloud.yaml"), fmt.Appendf(nil, "{address: %q, key: key, cert: cert, cacert: cert, grpc_timeout: 1m}", ln.Addr()), 0o600))
	p, err := Find(dir, "cloud", "g")
	must(t, err)

	got, err := p.List(t.Context())
	must(t, err)
	if diff := cmp.Diff([]plan.Instance{{ID: "a"}, {ID: "b", Deleting: true}, {ID: "c", Failure: "E: out"}}, got.Instances); diff != "" || got.Min != 1 || got.Max != 9 || got.Template.Name != "t" {
		t.Errorf("%+v: %s", got, diff)
	}
	must(t, p.Create(t.Context(), "g-1", nil))
	must(t, p.Delete(t.Context(), meshv1.Machine{ID: "a", Node: "n"}, 0, metav1.ObjectMeta{}))
	must(t, p.Delete(t.Context(), meshv1.Machine{Name: "g-1"}, 0, metav1.ObjectMeta{}))
	for _, want := range []string{
		"Refresh ", "NodeGroups ", "NodeGroupNodes \x0a\x01g", "NodeGroupTemplateNodeInfo \x0a\x01g", "NodeGroupIncreaseSize \x08\x01\x12\x01g",
		"NodeGroupDeleteNodes \x0a\x06\x0a\x01a\x12\x01n\x12\x01g", "Refresh ", "NodeGroupNodes \x0a\x01g", "NodeGroupTargetSize \x0a\x01g",
		"NodeGroupDecreaseTargetSize \x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\x12\x01g",
	} {
		if len(requests) == 0 {
			t.Fatalf("no request %q", want)
		}
		if got := <-requests; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	must(t, p.Delete(t.Context(), meshv1.Machine{Name: "g-1"}, 1, metav1.ObjectMeta{}))
	for len(requests) > 0 {
		if got := <-requests; strings.HasPrefix(got, "NodeGroupDecrease") {
			t.Error("the request for another machine was taken back")
		}
	}
	for id, want := range map[string]string{"x": "<nil>", "y": "has no group y"} { // a template is optional
		p, _ = Find(dir, "cloud", id)
		if _, err := p.List(t.Context()); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("group %s: got %v, want %s", id, err, want)
		}
	}
}
