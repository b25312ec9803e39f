package forward_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	logspb "go.opentelemetry.io/proto/otlp/logs/v1"
	"google.golang.org/protobuf/proto"

	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/logs/forward"
	"skein.dev/skein/logs/record"
	"skein.dev/skein/logs/store"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func writeFile(t *testing.T, content []byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	must(t, os.WriteFile(path, content, 0o600))
	return path
}

func writeCA(t *testing.T, s *httptest.Server) string {
	t.Helper()
	return writeFile(t, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}))
}

func writeKey(t *testing.T, s *httptest.Server) string {
	t.Helper()
	key, err := x509.MarshalPKCS8PrivateKey(s.TLS.Certificates[0].PrivateKey)
	must(t, err)
	return writeFile(t, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}))
}

// start forwards the line "hello\xff", but not one from before, nor an event. It returns a function
// that records a further one.
func start(t *testing.T, target forward.Target) (write func(text string)) {
	t.Helper()
	log := slog.New(slog.DiscardHandler)
	s, err := store.Open(store.Config{Dir: t.TempDir(), Self: "p1", MaxBytes: 1 << 20, Log: log})
	must(t, err)
	write = func(text string) {
		var lines record.Batch
		lines.Add(record.Line{Stream: &record.Stream{Source: logsearch.Event}, Text: []byte("another peer's to send")})
		lines.Add(record.Line{Time: 1e18 + 1234567, Text: []byte(text), Stream: &record.Stream{
			Source: logsearch.Container, Namespace: "shop", Pod: "web", Container: "app", Node: "p1", Output: "stdout", Labels: "tier=front",
		}})
		s.Append("p1", &lines, nil)
	}
	write("before")
	f := forward.Open(forward.Config{Target: target, Self: "p1", Store: s, SendsEvents: func() bool { return false }, Log: log})
	write("hello\xff")
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { f.Run(ctx) })
	t.Cleanup(func() { cancel(); running.Wait() })
	return write
}

const header = `<14>1 2001-09-09T01:46:40.001234Z p1 app web container [k8s@32473 namespace="shop" pod="web" container="app" stream="stdout"] `

func TestSyslogGoesOnAfterTheReceiverHasClosed(t *testing.T) {
	for _, scheme := range []string{"tcp", "tls"} {
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			l, err := net.Listen("tcp", "127.0.0.1:0")
			must(t, err)
			defer l.Close()
			target := forward.Target{URL: "syslog+" + scheme + "://" + l.Addr().String()}
			if scheme == "tls" {
				lender := httptest.NewTLSServer(nil)
				defer lender.Close()
				l, target.CAFile = tls.NewListener(l, lender.TLS), writeCA(t, lender)
			}
			write := start(t, target)
			for _, want := range []string{"hello\xff", "next"} {
				conn, err := l.Accept()
				must(t, err)
				in := bufio.NewReader(conn)
				var size int
				_, err = fmt.Fscanf(in, "%d ", &size)
				must(t, err)
				got := make([]byte, size)
				if _, err := io.ReadFull(in, got); err != nil || string(got) != header+want {
					t.Errorf("got %q, %v", got, err)
				}
				must(t, conn.Close())
				write("next")
			}
		})
	}
}

// Under TLS 1.3 a client has finished its handshake before the server refuses it, and its write succeeds.
func TestSyslogLosesNoLineToAReceiverThatRefusesIt(t *testing.T) {
	lender := httptest.NewTLSServer(nil)
	lender.Close()
	strict := &tls.Config{Certificates: lender.TLS.Certificates, ClientAuth: tls.RequireAnyClientCert}
	for name, row := range map[string]struct {
		scheme string
		refuse func(net.Conn)
	}{
		"it wants a certificate": {"tls", func(c net.Conn) { _ = tls.Server(c, strict).Handshake() }},
		"it has no backend":      {"tcp", func(net.Conn) {}},
		"it speaks HTTP": {"tcp", func(c net.Conn) {
			_, _ = c.Read(make([]byte, 1000))
			_, _ = io.WriteString(c, "HTTP/1.1 400 Bad Request\r\n\r\n")
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
			must(t, err)
			defer l.Close()
			must(t, l.SetDeadline(time.Now().Add(20*time.Second)))
			target := forward.Target{URL: "syslog+" + row.scheme + "://" + l.Addr().String()}
			if row.scheme == "tls" {
				target.CAFile = writeCA(t, lender)
			}
			begin := time.Now()
			start(t, target)
			conn, err := l.Accept()
			must(t, err)
			row.refuse(conn)
			if must(t, conn.Close()); time.Since(begin) > 400*time.Millisecond {
				t.Skip("this machine is too busy to refuse in time")
			}
			conn, err = l.Accept()
			must(t, err)
			defer conn.Close()
			if row.scheme == "tls" {
				conn = tls.Server(conn, lender.TLS)
			}
			if got, err := bufio.NewReader(conn).ReadString('\xff'); !strings.HasSuffix(got, header+"hello\xff") {
				t.Errorf("got %q, %v", got, err)
			}
		})
	}
}

func TestSyslogShowsAClientCertificate(t *testing.T) {
	t.Parallel()
	lender := httptest.NewTLSServer(nil)
	lender.Close()
	l, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: lender.TLS.Certificates, ClientAuth: tls.RequireAnyClientCert})
	must(t, err)
	defer l.Close()
	start(t, forward.Target{URL: "syslog+tls://" + l.Addr().String(), CAFile: writeCA(t, lender), CertFile: writeCA(t, lender), KeyFile: writeKey(t, lender)})
	conn, err := l.Accept()
	must(t, err)
	defer conn.Close()
	if got, err := bufio.NewReader(conn).ReadString('\xff'); !strings.HasSuffix(got, header+"hello\xff") {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestSyslogByUDP(t *testing.T) {
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	must(t, err)
	defer conn.Close()
	start(t, forward.Target{URL: "syslog+udp://" + conn.LocalAddr().String()})
	got := make([]byte, 1000)
	if n, _, err := conn.ReadFrom(got); err != nil || string(got[:n]) != header+"hello\xff" {
		t.Errorf("got %q, %v", got[:n], err)
	}
}

func TestOTLPGetsLaterWhatItCouldNotTake(t *testing.T) {
	t.Parallel()
	bodies := make(chan []byte, 1)
	var requests atomic.Int32
	receiver := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v1/logs" || r.Header.Get("Authorization") != "Bearer x" || r.Header.Get("Content-Type") != "application/x-protobuf" {
			t.Errorf("got %s with %v", r.URL, r.Header)
		}
		if body, _ := io.ReadAll(r.Body); requests.Add(1) == 2 {
			bodies <- body
			return
		}
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	t.Cleanup(receiver.Close)
	start(t, forward.Target{URL: receiver.URL, CAFile: writeCA(t, receiver), HeadersFile: writeFile(t, []byte("\ufeff# of the collector\r\n  Authorization: Bearer x\r\n"))})
	var data logspb.LogsData
	must(t, proto.Unmarshal(<-bodies, &data))
	var got []string
	for _, resource := range data.ResourceLogs {
		for _, a := range resource.Resource.Attributes {
			got = append(got, a.Key+"="+a.Value.GetStringValue())
		}
		for _, l := range resource.ScopeLogs[0].LogRecords {
			got = append(got, fmt.Sprint(l.TimeUnixNano), l.Body.GetStringValue())
		}
	}
	const want = "k8s.container.name=app k8s.namespace.name=shop k8s.node.name=p1 k8s.pod.label.tier=front k8s.pod.name=web service.name=app " +
		"skein.source=container 1000000000001234567 hello\uFFFD"
	if strings.Join(got, " ") != want {
		t.Errorf("got %q", got)
	}
}

func TestATargetThatCannotWorkIsRefusedWithoutShowingSecrets(t *testing.T) {
	for _, target := range []forward.Target{
		{URL: "collector:514"},
		{URL: "ftp://collector"},
		{URL: "https://me:secret@collector"},
		{URL: "https://collector", HeadersFile: writeFile(t, []byte("Bearer secret"))},
		{URL: "https://collector", HeadersFile: writeFile(t, []byte(`"Authorization": "secret"`))},
		{URL: "https://collector", CAFile: writeFile(t, nil)},
		{URL: "syslog+tcp://collector", CAFile: "ca.pem"},
		{URL: "syslog+tcp://collector", CertFile: "cert.pem"},
		{URL: "syslog+tls://collector", KeyFile: "key.pem"},
		{URL: "syslog+tls://collector", CertFile: writeFile(t, []byte("secret"))},
		{CAFile: "ca.pem"},
	} {
		if err := target.Check(); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%+v: got %v", target, err)
		}
	}
}
