package nodeauth

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"k8s.io/apiserver/pkg/authentication/user"
)

func TestNodeAPIAsksForTheRightsOfAKubelet(t *testing.T) {
	rows := map[string][]string{
		"GET /metrics":                      {"get metrics"},
		"GET /metrics/resource":             {"get metrics"},
		"GET /metrics/cadvisor":             {"get metrics"},
		"GET /metricsandmore":               {"get proxy"},
		"GET /stats/summary":                {"get stats"},
		"GET /pods":                         {"get pods", "get proxy"},
		"GET /pods/":                        {"get pods", "get proxy"},
		"GET /configz":                      {"get configz", "get proxy"},
		"GET /logs/syslog":                  {"get log"},
		"GET /containerLogs/ns/pod/c":       {"get proxy"},
		"POST /exec/ns/pod/c":               {"create proxy"},
		"GET /exec/ns/pod/c":                {"create proxy"},
		"POST /portForward/default/pod":     {"create proxy"},
		"GET /attach/kube-system/metrics/c": {"create proxy"},
	}
	u := &user.DefaultInfo{Name: "u"}
	for request, want := range rows {
		method, path, _ := strings.Cut(request, " ")
		var got []string
		for _, a := range Attributes("n", u, httptest.NewRequestWithContext(t.Context(), method, path, http.NoBody)) {
			if a.GetResource() != "nodes" || a.GetName() != "n" || !a.IsResourceRequest() || a.GetUser() != user.Info(u) {
				t.Errorf("%s: asks for %+v", request, a)
			}
			got = append(got, a.GetVerb()+" "+a.GetSubresource())
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: needs one of %q, want %q", request, got, want)
		}
	}
}
