package rules

import (
	"bufio"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// findServer returns the path of a file that provision/servers.sh has unpacked.
func findServer(t *testing.T, name string) string {
	t.Helper()
	path := filepath.Join(os.Getenv("SERVERS"), name)
	if _, err := os.Stat(path); err != nil || os.Getenv("NIGHTLY") == "" {
		t.Skip("it needs NIGHTLY=1, and SERVERS=DIR after `provision/servers.sh DIR`")
	}
	return path
}

func writeFile(t *testing.T, content []byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	must(t, os.WriteFile(path, content, 0o600))
	return path
}

// listAlerts returns the alerts that an Alertmanager has.
func listAlerts(at string) (all []postableAlert, err error) {
	resp, err := http.Get(at + "/api/v2/alerts")
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	err = json.NewDecoder(resp.Body).Decode(&all)
	return all, err
}

func TestRealAlertmanagerBeginsAndEndsAnAlert(t *testing.T) {
	program := findServer(t, "usr/bin/prometheus-alertmanager")
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	must(t, l.Close())
	// Debian's build wants its templates in /usr/share, so it gets mounts of its own.
	cmd := exec.CommandContext(t.Context(), "unshare", "--mount", "sh", "-c", `mount --bind "$0" /usr/share && exec "$@"`, findServer(t, "usr/share"),
		program, "--web.listen-address="+l.Addr().String(), "--cluster.listen-address=", "--storage.path="+t.TempDir(),
		"--config.file="+writeFile(t, []byte("{route: {receiver: none}, receivers: [{name: none}]}")))
	cmd.Stderr = t.Output()
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	r := &receiver{Alertmanager: &webhook{URL: "http://" + l.Addr().String()}}
	for range 600 {
		if _, err := listAlerts(r.Alertmanager.URL); err == nil {
			break
		}
		time.Sleep(100 * time.Millisecond)
	}
	a := &alert{labels: labels.FromStrings("alertname", "A"), annotations: map[string]string{"summary": "Größe"}, firedAt: time.Now().Add(-time.Hour).Truncate(time.Second)}
	must(t, r.sendAlerts(t.Context(), topic{}, []*alert{a}))
	got, err := listAlerts(r.Alertmanager.URL)
	if err != nil || len(got) != 1 || got[0].Labels["alertname"] != "A" || got[0].Annotations["summary"] != "Größe" || !got[0].StartsAt.Equal(a.firedAt) {
		t.Fatalf("got %+v, %v", got, err)
	}
	a.resolvedAt = time.Now().Add(-time.Second)
	must(t, r.sendAlerts(t.Context(), topic{}, []*alert{a}))
	if got, err := listAlerts(r.Alertmanager.URL); err != nil || len(got) > 0 {
		t.Errorf("after its end: %+v, %v", got, err)
	}
}

// mailServer wants STARTTLS and AUTH LOGIN. It prints its port, and then what it reads of each mail.
const mailServer = `
import asyncio, email, email.policy, ssl, sys
from aiosmtpd.smtp import SMTP, AuthResult
class Handler:
    async def handle_DATA(self, server, session, envelope):
        m = email.message_from_bytes(envelope.content, policy=email.policy.strict)
        defects = [d for value in m.values() for d in value.defects]
        print(session.host_name, envelope.mail_from, *envelope.rcpt_tos, m["from"], m["subject"], "message-id" in m, defects, sep="|", flush=True)
        return "250 ok"
def check(server, session, envelope, mechanism, data):
    return AuthResult(success=(data.login, data.password) == (b"me", b"secret"), handled=False)
async def main():
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(*sys.argv[1:])
    server = await asyncio.get_running_loop().create_server(lambda: SMTP(Handler(), hostname="mail.test", tls_context=tls, require_starttls=True,
        authenticator=check, auth_required=True, auth_exclude_mechanism=["PLAIN"]), "127.0.0.1", 0)
    print(server.sockets[0].getsockname()[1], flush=True)
    await server.serve_forever()
asyncio.run(main())
`

func TestRealMailServerTakesALoginAndReadsTheMail(t *testing.T) {
	modules := filepath.Dir(findServer(t, "usr/lib/python3/dist-packages/aiosmtpd"))
	lender := httptest.NewTLSServer(nil)
	lender.Close()
	key, err := x509.MarshalPKCS8PrivateKey(lender.TLS.Certificates[0].PrivateKey)
	must(t, err)
	certFile := writeFile(t, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: lender.Certificate().Raw}))
	t.Setenv("SSL_CERT_FILE", certFile) // read once, and no other test here verifies a certificate
	cmd := exec.CommandContext(t.Context(), "python3", "-c", mailServer, certFile, writeFile(t, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
	cmd.Env, cmd.Stderr = append(os.Environ(), "PYTHONPATH="+modules, "PYTHONUTF8=1"), t.Output()
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	printed := bufio.NewScanner(out)
	if !printed.Scan() {
		t.Fatal("the server does not listen")
	}
	name := strings.Repeat("大", 200)
	e := &email{
		Smarthost: "127.0.0.1:" + printed.Text(), Hello: "mesh.test", From: "Größe <mesh@example.com>", To: []string{"Ops <ops@example.com>", "b@example.com"},
		Username: "me", Password: "wrong",
	}
	if err := e.sendMessage(t.Context(), newTestMessage(name)); !strings.Contains(fmt.Sprint(err), "535") {
		t.Errorf("with a wrong password: %v", err)
	}
	e.Password = "secret"
	must(t, e.sendMessage(t.Context(), newTestMessage(name)))
	printed.Scan()
	if want := "mesh.test|mesh@example.com|ops@example.com|b@example.com|Größe <mesh@example.com>|[FIRING:1] " + name + "|True|[]"; printed.Text() != want {
		t.Errorf("got %s", printed.Text())
	}
}
