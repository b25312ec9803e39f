package roster

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/member/membertest"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/gossip"
	"skein.dev/skein/network"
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
	client, err := NewClient(&rest.Config{Host: api.URL})
	if err != nil {
		t.Fatal(err)
	}
	m := New(Config{Store: storetest.New(t), Client: client})
	self := m.config.Store.ServerID()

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

func TestAPeerLeavesOnlyWhenItsRecordSaysSoOrHasGone(t *testing.T) {
	m := New(Config{Store: storetest.New(t)})
	record := &v1alpha1.Peer{
		ObjectMeta: metav1.ObjectMeta{Name: "p1"},
		Spec:       v1alpha1.PeerSpec{ServerID: "of its data before the loss", Addresses: []string{"192.0.2.1"}, Leaving: true},
	}
	store := m.records.GetStore()
	check := func(rule string, want bool) {
		t.Helper()
		if got := m.IsLeaving(); got != want {
			t.Errorf("%s: leaves %t", rule, got)
		}
	}
	check("an empty replica", false)
	if err := store.Add(record); err != nil {
		t.Fatal(err)
	}
	check("a record of another life", false)
	own := record.DeepCopy()
	own.Spec.ServerID, own.Spec.Leaving = string(m.config.Store.ServerID()), false
	if err := store.Update(own); err != nil {
		t.Fatal(err)
	}
	check("on record", false)
	leaving := own.DeepCopy()
	leaving.Spec.Leaving = true
	if err := store.Update(leaving); err != nil {
		t.Fatal(err)
	}
	check("its record says so", true)
	m.wasRecorded.Store(true)
	if err := store.Delete(leaving); err != nil {
		t.Fatal(err)
	}
	check("its record has gone", true)
}

// silentGossip is a view that takes no records.
type silentGossip struct{ *membertest.View }

func (silentGossip) SetRecords([]gossip.Member) {}

// The port outlives the roster's loop, and the gate admits a peer that it cannot look up.
func TestTheGateStillLooksUpPeersAfterTheRosterHasStopped(t *testing.T) {
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if err := json.NewEncoder(w).Encode(v1alpha1.PeerList{}); err != nil {
			t.Error(err)
		}
	}))
	defer api.Close()
	client, err := NewClient(&rest.Config{Host: api.URL})
	if err != nil {
		t.Fatal(err)
	}
	store := storetest.New(t)
	m := New(Config{
		Store: store, Client: client, Gossip: silentGossip{&membertest.View{}}, Gate: NewGate(nil), Network: &network.Feed{},
		Save: func([]*v1alpha1.Peer) error { return nil }, Log: slog.New(slog.DiscardHandler),
	})
	own := &v1alpha1.Peer{ObjectMeta: metav1.ObjectMeta{Name: "p1"}, Spec: v1alpha1.PeerSpec{ServerID: string(store.ServerID()), Addresses: []string{"127.0.0.1"}}}
	if err := m.records.GetStore().Add(own); err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	m.publishRecords(ctx)
	stop()
	// The lookup may time out on a busy machine, but must not be canceled.
	if _, err := m.config.Gate.known.Load().lookUp("removed"); errors.Is(err, context.Canceled) {
		t.Errorf("the gate would admit a removed peer: %v", err)
	}
}
