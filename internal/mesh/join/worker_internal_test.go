package join

import (
	"encoding/json"
	"net/http"
	"net/netip"
	"reflect"
	"slices"
	"testing"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/api/store"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/mesh/roster"
)

func TestATokenAdmitsWhatItWasMadeFor(t *testing.T) {
	s := newJoinServer(t)
	asWorker := func(name string) identity.JoinRequest {
		req := joinAs(t, name)
		keys, err := identity.NewWorkerKey()
		if err != nil {
			t.Fatal(err)
		}
		if req.Requests, err = identity.Requests(req.Name, keys); err != nil {
			t.Fatal(err)
		}
		req.Addresses = []netip.Addr{netip.MustParseAddr("127.0.0.1")}
		return req
	}
	withMore := asWorker("both")
	withMore.Requests[identity.UsePeer] = joinAs(t, "both").Requests[identity.UsePeer]
	elsewhere := asWorker("elsewhere")
	elsewhere.Addresses = []netip.Addr{netip.MustParseAddr("192.0.2.9")}
	idle := asWorker("idle")
	idle.APIOnly = true
	worker := asWorker("worker")
	worker.Port = 7443 // the first peer of the test is on this machine, too
	worker.Addresses = append(worker.Addresses, netip.MustParseAddr("192.0.2.9"))
	double := worker
	double.Name, double.ServerID = "first", "server-first" // as everybody can read them
	sameID := worker
	sameID.ServerID = "server-first"
	server := worker
	server.Name = "kubernetes"
	for _, row := range []struct {
		rule  string
		token bool // a worker's
		req   identity.JoinRequest
		code  int
	}{
		{"a worker's token admits no full peer", true, joinAs(t, "full"), http.StatusForbidden},
		{"a full peer's token admits no worker", false, worker, http.StatusForbidden},
		{"a worker gets no peer certificate beside its own", true, withMore, http.StatusForbidden},
		{"a worker is where it says", true, elsewhere, http.StatusBadRequest},
		{"a worker runs pods", true, idle, http.StatusBadRequest},
		{"a worker does not become a peer that is there", true, double, http.StatusConflict},
		{"nor does it take its id", true, sameID, http.StatusConflict},
		{"nor the name of all API servers", true, server, http.StatusConflict},
	} {
		token, err := s.Tokens.createToken(t.Context(), 1, time.Hour, tokenClass{worker: row.token})
		if err != nil {
			t.Fatal(err)
		}
		if w := ask(t, s, token, row.req); w.Code != row.code {
			t.Errorf("%s: %d %s", row.rule, w.Code, w.Body)
		}
	}
	if known := s.joined(t); len(known) > 0 {
		t.Errorf("on record: %+v", known)
	}
	token, err := s.Tokens.createToken(t.Context(), 1, time.Hour, tokenClass{worker: true})
	if err != nil {
		t.Fatal(err)
	}
	worker.Addresses = []netip.Addr{netip.MustParseAddr("192.0.2.9")}
	if w := askFrom(t, "192.0.2.9", s, token, worker); w.Code != http.StatusOK {
		t.Fatalf("a worker: %d %s", w.Code, w.Body)
	}
	renamed := worker
	renamed.Name, renamed.ServerID = "second", "server-second"
	if w := askFrom(t, "192.0.2.9", s, token, renamed); w.Code != http.StatusConflict {
		t.Errorf("one key with a second name: %d %s", w.Code, w.Body)
	}
	known := s.joined(t)
	if len(known) != 1 || known[0].Spec.Class != v1alpha1.Worker || len(known[0].Spec.Addresses) != 1 || known[0].Spec.Addresses[0] != "192.0.2.9" {
		t.Errorf("on record: %+v; want a worker at the address that it came from", known)
	}
	if w := askFrom(t, "192.0.2.9", s, token, worker); w.Code != http.StatusOK {
		t.Errorf("one whose reply was lost: %d %s", w.Code, w.Body)
	}
	by, err := s.checkAdmission(t.Context(), worker, token, "192.0.2.9:1", known)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.SignWorker(worker.Name, worker.ServerID, netip.MustParseAddr("10.96.0.1"), worker.Requests[identity.UseWorker]); err == nil {
		t.Error("one that comes from the address of the API's Service gets a certificate for it")
	}
	s.removePeer(t, "worker")
	if _, err := s.admitWorker(t.Context(), worker, by, token.ID, known); err == nil {
		t.Error("one that was removed while it asked again is on record anew")
	}
	if w := askFrom(t, "192.0.2.9", s, token, worker); w.Code != http.StatusUnauthorized {
		t.Errorf("one that was removed comes back with its token: %d %s", w.Code, w.Body)
	}
}

func TestAMachineStaysTheSameInAnotherRole(t *testing.T) {
	s := newJoinServer(t)
	makeToken := func(worker bool) identity.Token {
		token, err := s.Tokens.createToken(t.Context(), 1, time.Hour, tokenClass{worker: worker})
		if err != nil {
			t.Fatal(err)
		}
		return token
	}
	keys, requests := joinRequests(t, "m1")
	asWorker, err := identity.Requests("m1", map[identity.Use][]byte{identity.UseWorker: keys[identity.UsePeer]})
	if err != nil {
		t.Fatal(err)
	}
	join := func(token identity.Token, requests map[identity.Use][]byte, id member.ServerID) (int, v1alpha1.Peer) {
		w := askFrom(t, "192.0.2.9", s, token, identity.JoinRequest{
			Name: "m1", ServerID: id, Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.9")}, Port: 6443, Requests: requests,
		})
		return w.Code, s.joined(t)[0]
	}
	code, before := join(makeToken(true), asWorker, "a")
	if code != http.StatusOK {
		t.Fatalf("a worker: %d", code)
	}
	full := makeToken(false)
	_, stranger := joinRequests(t, "m1")
	if code, _ := join(full, stranger, "b"); code != http.StatusConflict {
		t.Errorf("another machine takes the name: %d", code)
	}
	for _, id := range []member.ServerID{"b", "c"} { // the first reply was lost
		code, now := join(full, requests, id)
		if code != http.StatusOK || now.Spec.Class != v1alpha1.Full || now.Spec.ServerID != string(id) ||
			now.Spec.Fingerprint != before.Spec.Fingerprint || !slices.Equal(now.Spec.PodCIDRs, before.Spec.PodCIDRs) {
			t.Fatalf("as a full peer: %d, %+v; before %+v", code, now.Spec, before.Spec)
		}
		restored, err := roster.RestoreSpec(t.Context(), s.Peers, &now)
		if err != nil || !reflect.DeepEqual(restored.Spec, before.Spec) || len(restored.Annotations) > 0 {
			t.Errorf("had it not heard of that: %+v, %v; want %+v", restored, err, before.Spec)
		}
	}
	if code, _ := join(full, requests, "d"); code != http.StatusOK {
		t.Fatalf("once more: %d", code)
	}
	if code, now := join(makeToken(true), asWorker, "e"); code != http.StatusOK || now.Spec.Class != v1alpha1.Worker || now.Spec.ServerID != "e" {
		t.Errorf("as a worker: %d, %+v", code, now.Spec)
	}
	if code, _ := join(full, requests, "f"); code != http.StatusUnauthorized {
		t.Errorf("the token by which it was a full peer makes it one again: %d", code)
	}
}

func TestFromEnoughFullPeersOnMachinesJoinAsWorkers(t *testing.T) {
	s := newJoinServer(t)
	token, err := s.Tokens.createToken(t.Context(), 1, time.Hour, tokenClass{})
	if err != nil {
		t.Fatal(err)
	}
	told := func(name string, mayBeWorker bool) int {
		req := joinAs(t, name)
		req.MayBeWorker, req.Callback = mayBeWorker, &identity.Callback{}
		var check identity.JoinCheck
		_ = json.Unmarshal(ask(t, s, token, req).Body.Bytes(), &check) // a refusal tells nothing
		return check.EnoughFullPeers
	}
	if n := told("second", true); n != 0 {
		t.Errorf("a mesh of one says that %d are enough", n)
	}
	if _, err := s.Store.Propose(t.Context(), store.Txn{Ops: []store.Op{{Key: setting.Key(setting.FullPeers), Value: []byte("1")}}}); err != nil {
		t.Fatal(err)
	}
	if joiner, promoted, successor := told("second", true), told("second", false), told("first", true); joiner != 1 || promoted != 0 || successor != 0 {
		t.Errorf("a joiner is told %d, one that must be a full peer %d, one in the place of a full peer %d", joiner, promoted, successor)
	}
	worker := joinAs(t, "second")
	keys, err := identity.NewWorkerKey()
	if err == nil {
		worker.Requests, err = identity.Requests(worker.Name, keys)
	}
	if err != nil {
		t.Fatal(err)
	}
	for range 2 { // the first reply is lost
		if w := askFrom(t, worker.Addresses[0].String(), s, token, worker); w.Code != http.StatusOK || s.joined(t)[0].Spec.Class != v1alpha1.Worker {
			t.Errorf("as a worker: %d %s", w.Code, w.Body)
		}
	}
	full, err := identity.JoinKeys()
	if full[identity.UsePeer] = keys[identity.UseWorker]; err == nil {
		worker.Requests, err = identity.Requests(worker.Name, full)
	}
	if w := askFrom(t, worker.Addresses[0].String(), s, token, worker); err != nil || w.Code != http.StatusUnauthorized {
		t.Errorf("the worker becomes a full peer by the same use: %d, %v", w.Code, err)
	}
}
