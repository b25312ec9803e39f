package cli

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"k8s.io/client-go/rest"
)

// A peer without a quorum shows what it last knew to who asks for that.
func TestOnePodIsReadWithoutAQuorum(t *testing.T) {
	peer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("resourceVersion") != "0" {
			http.Error(w, "no quorum", http.StatusServiceUnavailable)
			return
		}
		_, _ = io.WriteString(w, "as last known")
	}))
	defer peer.Close()
	for path, want := range map[string]string{
		"/api/v1/namespaces/n/pods/p":       "as last known",
		"/api/v1/namespaces/n/pods":         "no quorum\n",
		"/api/v1/namespaces/pods/secrets/s": "no quorum\n",
	} {
		var warnings bytes.Buffer
		_, target := kubectlOptions(Config{})
		target.warnings = &warnings
		client, err := rest.HTTPClientFor(target.explainErrors(&rest.Config{Host: peer.URL}))
		if err != nil {
			t.Fatal(err)
		}
		resp, err := client.Get(peer.URL + path)
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		if err != nil || string(got) != want {
			t.Errorf("%s: got %q, %v, want %q", path, got, err, want)
		}
		if warned := strings.Contains(warnings.String(), "no quorum"); warned != (want == "as last known") {
			t.Errorf("%s: warned %v: %s", path, warned, &warnings)
		}
	}
}
