package forward_test

import (
	"bufio"
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"skein.dev/skein/logs/forward"
)

// rsyslogConfig prints the fields that rsyslog has parsed, those of the structured data too.
const rsyslogConfig = `
global(maxMessageSize="128k" parser.escapeControlCharactersOnReceive="off" defaultNetstreamDriverCAFile=%[1]q
	defaultNetstreamDriverCertFile=%[1]q defaultNetstreamDriverKeyFile=%[2]q)
module(load="imtcp" %[3]s)
module(load="mmpstrucdata")
input(type="imtcp" address="127.0.0.1" port="0" listenPortFileName=%[4]q)
template(name="fields" type="string" string="[\"%%pri-text%% %%timereported:::date-rfc3339%% %%hostname%% %%app-name%% %%procid%% %%msgid%% %%$!rfc5424-sd!k8s@32473!namespace%% %%$!rfc5424-sd!k8s@32473!stream%%\", \"%%msg:::json%%\"]\n")
action(type="mmpstrucdata")
action(type="omfile" file="/dev/stdout" template="fields")
`

// startRsyslog returns where it listens, and what it prints.
func startRsyslog(t *testing.T, scheme string) (forward.Target, *bufio.Reader) {
	t.Helper()
	program, err := exec.LookPath("rsyslogd")
	if err != nil || os.Getenv("NIGHTLY") == "" {
		t.Skip("it needs NIGHTLY=1 and `provision/deps.sh syslog`")
	}
	lender := httptest.NewTLSServer(nil)
	lender.Close()
	target, driver, portFile := forward.Target{}, "", filepath.Join(t.TempDir(), "port")
	if scheme == "tls" {
		target.CAFile, driver = writeCA(t, lender), `streamDriver.name="gtls" streamDriver.mode="1" streamDriver.authMode="anon"`
	}
	config := fmt.Appendf(nil, rsyslogConfig, writeCA(t, lender), writeKey(t, lender), driver, portFile)
	cmd := exec.CommandContext(t.Context(), program, "-n", "-iNONE", "-f", writeFile(t, config))
	cmd.Stderr = t.Output()
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	for range 600 {
		if port, _ := os.ReadFile(portFile); len(port) > 0 {
			target.URL = "syslog+" + scheme + "://127.0.0.1:" + strings.TrimSpace(string(port))
			return target, bufio.NewReader(out)
		}
		time.Sleep(50 * time.Millisecond)
	}
	t.Fatal("rsyslog does not listen")
	return target, nil
}

func TestRsyslogReadsEveryFieldAndLine(t *testing.T) {
	for _, scheme := range []string{"tcp", "tls"} {
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			target, printed := startRsyslog(t, scheme)
			write := start(t, target)
			texts := []string{"", ` [x@1 a="b"] \ "`, "two\nlines\n9 <14>1 - -", "Grüße 世界", strings.Repeat("long", 16<<10)}
			for i := range 1000 {
				texts = append(texts, fmt.Sprint("line ", i))
			}
			for _, text := range texts {
				write(text)
			}
			for _, want := range append([]string{"hello\uFFFD"}, texts...) {
				line, err := printed.ReadBytes('\n')
				must(t, err)
				const fields = "user.info 2001-09-09T01:46:40.001234Z p1 app web container shop stdout"
				var got [2]string
				if err := json.Unmarshal(line, &got); err != nil || got != [2]string{fields, want} {
					t.Fatalf("got %.200q, %v; want %.50q", line, err, want)
				}
			}
		})
	}
}
