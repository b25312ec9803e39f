package apiserver_test

import (
	"crypto/tls"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"k8s.io/client-go/rest"

	"skein.dev/skein/apiserver"
	"skein.dev/skein/apiserver/servertest"
)

func TestAClientThatStallsHoldsNoRequestBeyondItsTimeout(t *testing.T) {
	var ended atomic.Int32
	s := servertest.Start(t, func(c *apiserver.Config) {
		c.WrapListener = func(next http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Query().Has("stalls") {
					defer ended.Add(1)
				}
				next.ServeHTTP(w, r)
			})
		}
	})
	cfg := s.AdminConfig(t)
	for i := range 10 { // JSON has six bytes for each: more than buffers and windows take
		servertest.CreateConfigMap(t, s.Client(t, cfg), servertest.ConfigMap("c"+strconv.Itoa(i), map[string]string{"a": strings.Repeat("<", 250_000)}))
	}
	secure, err := rest.TLSConfigFor(cfg)
	if err != nil {
		t.Fatal(err)
	}
	for _, isHTTP2 := range []bool{false, true} {
		silent, never := io.Pipe()
		t.Cleanup(func() { _ = never.Close() })
		for method, body := range map[string]io.Reader{http.MethodGet: nil, http.MethodPost: silent} {
			r, err := http.NewRequestWithContext(t.Context(), method, cfg.Host+"/api/v1/namespaces/default/configmaps?stalls&timeout=1s", body)
			if err != nil {
				t.Fatal(err)
			}
			go sendWithoutReading(r, secure.Clone(), isHTTP2)
		}
	}
	servertest.Eventually(t, "the end of all four requests", func() bool { return ended.Load() == 4 })
}

func sendWithoutReading(r *http.Request, secure *tls.Config, isHTTP2 bool) {
	transport := &http.Transport{TLSClientConfig: secure, ForceAttemptHTTP2: isHTTP2, DisableCompression: true}
	defer transport.CloseIdleConnections()
	if answer, err := transport.RoundTrip(r); err == nil {
		<-r.Context().Done()
		_ = answer.Body.Close()
	}
}
