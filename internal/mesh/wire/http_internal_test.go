package wire

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestFlagsOfTheMeshsRoutesAreReadInAnyUsualSpelling(t *testing.T) {
	for query, want := range map[string]bool{"": false, "worker=": false, "worker=False": false, "worker=true": true, "worker=True": true, "worker=1": true} {
		if got, err := ReadQueryFlag(httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/?"+query, nil), "worker"); got != want || err != nil {
			t.Errorf("%s: got %t, %v", query, got, err)
		}
	}
}
