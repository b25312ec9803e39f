package ingress_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"skein.dev/skein/ingress"
)

func TestAPodMayAnswerBeforeItHasTheWholeRequest(t *testing.T) {
	echo := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		send := http.NewResponseController(w)
		for lines := bufio.NewScanner(r.Body); send.Flush() == nil && lines.Scan(); {
			fmt.Fprintln(w, "echo", lines.Text())
		}
	}))
	echo.Config.Protocols = &http.Protocols{}
	echo.Config.Protocols.SetUnencryptedHTTP2(true)
	echo.Start()
	t.Cleanup(echo.Close)
	calls := newIngress("calls", "", "/", "calls")
	calls.Annotations["nginx.ingress.kubernetes.io/backend-protocol"] = "GRPC"
	m := startMachine(t, append(newPods("calls", echo.Listener.Addr().String()), calls)...)
	m.serves(t, "https://any.example/")

	client := &http.Client{Transport: &http.Transport{
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, network, m.port(ingress.HTTPSPort))
		},
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ForceAttemptHTTP2: true,
	}}
	defer client.CloseIdleConnections()
	body, call := io.Pipe()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "https://any.example/", body)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	answers := bufio.NewReader(resp.Body)
	for _, word := range []string{"one", "two"} {
		if _, err := fmt.Fprintln(call, word); err != nil {
			t.Fatal(err)
		}
		if got, err := answers.ReadString('\n'); got != "echo "+word+"\n" {
			t.Fatalf("said %s, got %q, %v", word, got, err)
		}
	}
	if err := call.Close(); err != nil {
		t.Fatal(err)
	}
	if rest, err := io.ReadAll(answers); len(rest) > 0 || err != nil {
		t.Errorf("at the end: %q, %v", rest, err)
	}
}
