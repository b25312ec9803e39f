package snapshot

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"skein.dev/skein/api/store"
)

func TestOnlyAPastThatIsKnownHasARevision(t *testing.T) {
	s := PastRevisionServer{RevisionBefore: func(ago time.Duration) (store.Revision, error) {
		if ago > 5*time.Minute {
			return 0, store.ErrCompacted
		}
		return 7, nil
	}}
	for query, want := range map[string]int{
		"ago=1m": http.StatusOK, "ago=1h": http.StatusGone, "at=2001-02-03T04:05:06Z": http.StatusGone, "ago=-1m": http.StatusBadRequest, "": http.StatusBadRequest,
	} {
		w := httptest.NewRecorder()
		if s.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/?"+query, nil)); w.Code != want {
			t.Errorf("%q: got %d, want %d", query, w.Code, want)
		}
	}
}
