package keys

import (
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"k8s.io/client-go/rest"

	"skein.dev/skein/api/member/membertest"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/raftstore/storetest"
)

// noUsers is a peer without components.
type noUsers struct{}

func (noUsers) UseKeys(*identity.Keyring) error { return nil }
func (noUsers) RenewTokens()                    {}
func (noUsers) CloseClients()                   {}

func TestARotationAdvancesWhenAllPeersHaveDoneTheStep(t *testing.T) {
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, `{"items": [{"metadata": {"name": "p"}}, {"metadata": {"name": "other"}}]}`)
	}))
	defer api.Close()
	peers, err := roster.NewClient(&rest.Config{Host: api.URL, QPS: -1})
	if err != nil {
		t.Fatal(err)
	}
	ctx, log, certs := t.Context(), slog.New(slog.DiscardHandler), newCertificates(t, t.TempDir())
	ro := &Rotator{Self: "p", Fetcher: NewFetcher(certs, log), Store: storetest.New(t), View: &membertest.View{}, Peers: peers, Users: noUsers{}, Log: log}
	if err := errors.Join(ro.startRotation(ctx, false), ro.finishRotation(ctx)); err != nil {
		t.Fatal(err)
	}
	var r *identity.RotationRecord
	for _, want := range []identity.Step{identity.StepTrust, identity.StepSign, identity.StepServe, identity.StepDone} {
		for range 2 { // the leader begins the step, then does its own part and waits for the other peer
			if _, err := ro.stepRotation(ctx); err != nil {
				t.Fatal(err)
			}
		}
		if r, err = ReadRotation(ro.Store.Local()); err != nil || r.Step != want {
			t.Fatalf("got %+v, %v; want step %s", r, err, want)
		}
		if err := writeProgress(ctx, ro.Store, r, "other", r.Step); err != nil {
			t.Fatal(err)
		}
	}
	if got := certs.Keyring.Load().ID(); got != r.Keys {
		t.Errorf("the peer has the keys %s, want %s", got, r.Keys)
	}
}
