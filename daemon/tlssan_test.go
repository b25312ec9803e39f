package daemon_test

import (
	"context"
	"crypto/tls"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/daemon"
	"skein.dev/skein/identity"
	"skein.dev/skein/link"
)

// answersAs reports whether a client that trusts the cluster's CA accepts the peer's API as each of hosts.
func (p *apiPeer) answersAs(hosts ...string) bool {
	p.Helper()
	keyring, err := identity.Dir(filepath.Join(p.config.DataDir, "keys")).Load()
	if err != nil {
		return false // it is being replaced
	}
	return !slices.ContainsFunc(hosts, func(host string) bool {
		dialer := tls.Dialer{Config: &tls.Config{RootCAs: keyring.Pool(identity.Serving), ServerName: host}}
		conn, err := dialer.DialContext(p.Context(), "tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(p.config.Port)))
		return err != nil || conn.Close() != nil
	})
}

// changeSANs returns the refusal, if there is one.
func (p *apiPeer) changeSANs(value string) string {
	raw, err := p.client.Discovery().RESTClient().Put().AbsPath(setting.Path).Param("name", setting.TLSSAN).Param("value", value).DoRaw(p.Context())
	if err != nil {
		return err.Error() + ": " + string(raw)
	}
	return ""
}

func TestFurtherNamesOfTheAPIReachAllPeersAndLast(t *testing.T) {
	first, second := apiOnly(t, "first"), apiOnly(t, "second")
	first.config.TLSSANs, second.config.TLSSANs = []string{"API.example.com"}, []string{"2001:db8::7"}
	first.run(found)
	if !first.answersAs("api.example.com") || first.answersAs("other.example.com") {
		t.Fatal("the first certificate does not have exactly the flag's name")
	}
	second.join(first)
	first.eventually("both have the names of both flags", func() bool {
		return first.answersAs("api.example.com", "2001:db8::7") && second.answersAs("api.example.com", "2001:db8::7")
	})

	if refusal := second.changeSANs("*.k8s.example.com,203.0.113.7"); refusal != "" {
		t.Fatal(refusal)
	}
	follows := func(p *apiPeer) bool {
		return p.answersAs("a.k8s.example.com", "203.0.113.7", "kubernetes") && !p.answersAs("api.example.com") && !p.answersAs("2001:db8::7")
	}
	first.eventually("both follow the setting", func() bool { return follows(first) && follows(second) })

	first.stop()
	if err := os.Remove(identity.Dir(filepath.Join(first.config.DataDir, "keys")).Path(identity.UseAPIServer)); err != nil {
		t.Fatal(err)
	}
	first.serve()
	if !follows(first) {
		t.Error("the certificate that a start has issued does not have the setting's names")
	}
	first.eventually("a rotation begins", func() bool { _, err := first.rotate("POST", true); return err == nil })
	first.followRotation(identity.StepDone)
	if !follows(first) || !follows(second) {
		t.Error("after a restart and new keys the names are not those of the setting")
	}
}

func TestAWorkerCannotHaveANameOfTheAPI(t *testing.T) {
	first := apiOnly(t, "first")
	first.run(found)
	join := func(ctx context.Context, name member.Name) error {
		text := first.token(true)
		token, _ := identity.ParseToken(text) // the server has made it
		keys, err := identity.NewWorkerKey()
		if err != nil {
			t.Fatal(err)
		}
		req := identity.JoinRequest{Name: name, ServerID: "server", Addresses: first.config.Addresses, Port: int32(freePort(t))}
		if req.Requests, err = identity.Requests(name, keys); err != nil {
			t.Fatal(err)
		}
		return link.Post(ctx, net.JoinHostPort("127.0.0.1", strconv.Itoa(first.config.Port)), token.CAHash, identity.JoinPath, text, req, &identity.JoinReply{})
	}
	for _, value := range []string{"w1", "127.0.0.1"} {
		if refusal := first.changeSANs(value); refusal != "" {
			t.Fatal(refusal)
		}
		if err := join(t.Context(), "w1"); err == nil || !strings.Contains(err.Error(), "impersonate the API") {
			t.Errorf("a worker joins though tls-san is %s: %v", value, err)
		}
	}
	if refusal := first.changeSANs(setting.None); refusal != "" {
		t.Fatal(refusal)
	}
	joinWorker(t, first, "w1")
	for _, value := range []string{"w1", "127.0.0.1"} {
		if refusal := first.changeSANs(value); !strings.Contains(refusal, "impersonate the API") {
			t.Errorf("tls-san becomes %s though a worker has that: %q", value, refusal)
		}
	}
}

func TestTLSSANIsReadAsUsersOfK3sWriteIt(t *testing.T) {
	want := []string{"a.example", "2001:db8::1"}
	for _, text := range []string{"tls-san:\n  - A.example\n  - '[2001:db8::1]'", "tls-san: a.example,2001:db8::1", "tls-san: 'a.example, 2001:db8::1'"} {
		path := filepath.Join(t.TempDir(), "config.yaml")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		c, flags := parsed(t)
		if err := daemon.LoadFile(path, flags); err != nil {
			t.Fatal(err)
		}
		if err := c.Complete(); err != nil || !slices.Equal(c.TLSSANs, want) {
			t.Errorf("%s: got %q, %v", text, c.TLSSANs, err)
		}
	}
	if c, _ := parsed(t, "--tls-san=a.example", "--tls-san=2001:db8::1"); c.Complete() != nil || !slices.Equal(c.TLSSANs, want) {
		t.Errorf("the flag twice: got %q", c.TLSSANs)
	}
}
