package keys

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"skein.dev/skein/api/member"
	"skein.dev/skein/apiserver/storage/memstore"
	"skein.dev/skein/identity"
)

// Else the rotation could neither go on nor begin anew.
func TestAPeerThatHasLeftHoldsNoKeysOfARotation(t *testing.T) {
	s, r := memstore.New(), &identity.RotationRecord{Keys: "next", Step: identity.StepTrust}
	if err := writeProgress(t.Context(), s, r, "maker", r.Step); err != nil {
		t.Fatal(err)
	}
	for state, want := range map[member.State]bool{member.Alive: true, member.Restarting: true, member.Dead: false, member.Left: false} {
		peers := []member.Peer{{Name: "maker", State: state}, {Name: "other", State: member.Alive}}
		if got := hasKeyHolder(peers, s.Local(), r); got != want {
			t.Errorf("the peer that made the keys is %s: got %t, want %t", state, got, want)
		}
	}
}

func TestAFlagThatCannotBeReadStartsNoRotation(t *testing.T) {
	w := httptest.NewRecorder()
	(&Rotator{}).ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/?theft=yes", nil))
	if w.Code != http.StatusBadRequest || !strings.Contains(w.Body.String(), "theft") {
		t.Errorf("got %d %s", w.Code, w.Body)
	}
}
