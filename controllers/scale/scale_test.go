package scale_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/rest"

	"skein.dev/skein/controllers/scale"
)

func TestAnAnswerWithAVastQuantityIsAnError(t *testing.T) {
	for value, refused := range map[string]bool{"5m": false, "1e-9999": true} {
		adapter := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintf(w, `{"items": [{"value": %q}]}`, value) }))
		defer adapter.Close()
		var list struct {
			Items []struct{ Value resource.Quantity }
		}
		r := discovery.NewDiscoveryClientForConfigOrDie(&rest.Config{Host: adapter.URL}).RESTClient().Get()
		if err := scale.GetJSON(t.Context(), r, &list); (err != nil) != refused {
			t.Errorf("%s: got %v", value, err)
		}
	}
}
