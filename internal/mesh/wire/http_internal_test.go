package daemon

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestFlagsOfTheMeshsRoutesAreReadInAnyUsualSpelling(t *testing.T) {
	for query, want := range map[string]bool{"": false, "worker=": false, "worker=False": false, "worker=true": true, "worker=True": true, "worker=1": true} {
		if got, err := readQueryFlag(httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/?"+query, nil), "worker"); got != want || err != nil {
			t.Errorf("%s: got %t, %v", query, got, err)
		}
	}
}

func TestAFlagThatCannotBeReadMakesNoTokenAndNoKeys(t *testing.T) {
	for name, h := range map[string]http.Handler{"worker": &joinTokens{}, "witness": &joinTokens{}, "theft": rotationServer{}} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/?uses=1&ttl=1h&"+name+"=yes", nil))
		if w.Code != http.StatusBadRequest || !strings.Contains(w.Body.String(), name) {
			t.Errorf("%s: got %d %s", name, w.Code, w.Body)
		}
	}
}
