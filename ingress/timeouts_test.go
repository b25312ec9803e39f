package ingress_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"syscall"
	"testing"
	"time"

	"skein.dev/skein/ingress"
)

// zeros is a body without end.
type zeros struct{}

func (zeros) Read(p []byte) (int, error) { clear(p); return len(p), nil }

func TestAPodThatTakesNothingOfARequestIsGivenUp(t *testing.T) {
	t.Parallel()
	release := make(chan struct{})
	pod := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/deaf":
			<-release
		case "/thinking": // which only proxy-read-timeout would bound
			<-time.After(1500 * time.Millisecond)
		}
	}))
	t.Cleanup(func() { close(release); pod.Close() })
	m := startMachine(t, append(newPods("web", pod.Listener.Addr().String()), annotated("slow", "proxy-send-timeout", "1"))...)
	m.serves(t, "http://slow.example/thinking")
	conn, err := net.Dial("tcp", m.port(ingress.HTTPPort))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprint(conn, "POST /deaf HTTP/1.1\r\nHost: slow.example\r\nContent-Length: 1000000000000\r\n\r\n")
	go func() { _, _ = io.Copy(conn, zeros{}) }()
	_ = conn.SetReadDeadline(time.Now().Add(time.Minute))
	if line, err := bufio.NewReader(conn).ReadString('\n'); !strings.Contains(line, " 504 ") {
		t.Errorf("the answer is %q, %v", line, err)
	}
}

func TestAPodHasAsLongToTakeAConnectionAsItsIngressSays(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	raw, err := l.(syscall.Conn).SyscallConn()
	if err == nil { // with a queue that one fills: the kernel is silent to all others
		_ = raw.Control(func(fd uintptr) { err = syscall.Listen(int(fd), 0) })
	}
	first, err2 := net.Dial("tcp", l.Addr().String())
	if err := errors.Join(err, err2); err != nil {
		t.Fatal(err)
	}
	defer first.Close()
	m := startMachine(t, append(newPods("web", l.Addr().String()), annotated("patient", "proxy-connect-timeout", "4"))...)
	m.becomes(t, "http://other.example/", 404, "no Ingress or route matches other.example/")
	began := time.Now()
	if code, _ := m.ask(t, "http://patient.example/", nil); code != http.StatusBadGateway || time.Since(began) < 4*time.Second { // a slow machine makes it only longer
		t.Errorf("status %d after %v", code, time.Since(began))
	}
}
