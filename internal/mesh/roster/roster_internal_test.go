package daemon

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

	"k8s.io/client-go/rest"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/raftstore/storetest"
)

// What a peer follows can be older than the store's configuration: it has just
// come back, and its watch has not. Only the mesh's own word makes a server one
// that nobody is any more.
func TestAServerIsReplacedOnlyWhenTheMeshHasNoRecordOfIt(t *testing.T) {
	recorded, down := v1alpha1.PeerList{}, false
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if down {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		if err := json.NewEncoder(w).Encode(recorded); err != nil {
			t.Error(err)
		}
	}))
	defer api.Close()
	client, err := newPeerClient(&rest.Config{Host: api.URL})
	if err != nil {
		t.Fatal(err)
	}
	m := &membership{store: storetest.New(t), client: client}
	self := m.store.ServerID()

	recorded.Items = []v1alpha1.Peer{{Spec: v1alpha1.PeerSpec{ServerID: string(self)}}} // it has no address
	if gone, err := m.findReplaced(t.Context(), nil); err != nil || len(gone) > 0 {
		t.Errorf("a server on record: %v, %v", gone, err)
	}
	recorded.Items = nil
	if gone, err := m.findReplaced(t.Context(), nil); err != nil || len(gone) != 1 || !gone[0].Leaving {
		t.Errorf("a server of no peer: %v, %v", gone, err)
	}
	down = true
	if gone, err := m.findReplaced(t.Context(), nil); err == nil || len(gone) > 0 {
		t.Errorf("without the mesh's word: %v, %v", gone, err)
	}
	if gone, err := m.findReplaced(t.Context(), map[member.ServerID]string{self: ""}); err != nil || len(gone) > 0 {
		t.Errorf("a server that this peer knows: %v, %v", gone, err)
	}
}
