package daemon_test

import (
	"encoding/json"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/daemon"
	"skein.dev/skein/identity"
	"skein.dev/skein/link"
)

// recordOf returns the Peer of that name.
func (p *apiPeer) recordOf(name string) (out v1alpha1.Peer) {
	p.Helper()
	raw, err := p.client.Discovery().RESTClient().Get().AbsPath("/apis/mesh.skein.dev/v1alpha1/peers/" + name).DoRaw(p.Context())
	if err == nil {
		err = json.Unmarshal(raw, &out)
	}
	if err != nil {
		p.Fatal(err)
	}
	return out
}

// admit has the mesh admit a machine in another role by its key, and loses the reply.
func (p *apiPeer) admit(req identity.JoinRequest, keys map[identity.Use][]byte, worker bool) {
	p.Helper()
	text := p.token(worker)
	token, err := identity.ParseToken(text)
	if err != nil {
		p.Fatal(err)
	}
	if req.Requests, err = identity.Requests(req.Name, keys); err != nil {
		p.Fatal(err)
	}
	req.ServerID += "-next"
	at := net.JoinHostPort("127.0.0.1", strconv.Itoa(p.config.Port))
	if err := link.Post(p.Context(), at, token.CAHash, identity.JoinPath, text, req, &identity.JoinReply{}); err != nil {
		p.Fatal(err)
	}
}

func TestAWorkerThatDoesNotHearOfItsPromotionGoesOnAsAWorker(t *testing.T) {
	first := apiOnly(t, "first")
	first.run(found)
	w := joinWorker(t, first, "w1")
	before := first.recordOf("w1").Spec
	keys, err := identity.JoinKeys()
	if err != nil {
		t.Fatal(err)
	}
	keys[identity.UsePeer] = w.key
	first.admit(w.req, keys, false)
	if now := first.recordOf("w1"); now.Spec.Class != v1alpha1.Full {
		t.Fatalf("it was to become a full peer: %+v", now.Spec)
	}
	if _, code := w.connect(t); code != http.StatusSwitchingProtocols {
		t.Errorf("the worker is refused with %d", code)
	}
	if now := first.recordOf("w1").Spec; now.Class != v1alpha1.Worker || now.ServerID != before.ServerID {
		t.Errorf("on record: %+v, want %+v", now, before)
	}
}

func TestAFullPeerThatDoesNotHearOfItsDemotionGoesOnAsAFullPeer(t *testing.T) {
	first, second := apiOnly(t, "first"), apiOnly(t, "second")
	first.run(found)
	second.join(first)
	second.eventually("it will know whom to ask", func() bool { return second.record(nil)["seeds"] != nil })
	first.eventually("its first start is over", func() bool { return len(first.recordOf("second").Annotations) == 0 })
	first.note("note")
	before := first.recordOf("second").Spec
	second.stop()
	own, err := identity.Dir(filepath.Join(second.config.DataDir, "keys")).Pair(identity.UsePeer)
	if err != nil {
		t.Fatal(err)
	}
	first.admit(identity.JoinRequest{
		Name: "second", ServerID: "server-second", Addresses: []netip.Addr{netip.MustParseAddr("127.0.0.1")}, Port: int32(second.config.Port),
	}, map[identity.Use][]byte{identity.UseWorker: own.Key}, true)
	if now := first.recordOf("second"); now.Spec.Class != v1alpha1.Worker {
		t.Fatalf("it was to become a worker: %+v", now.Spec)
	}
	second.serve()
	second.eventually("what the mesh has", func() bool { return second.has("note") })
	if now := first.recordOf("second").Spec; now.Class != v1alpha1.Full || now.ServerID != before.ServerID {
		t.Errorf("on record: %+v, want %+v", now, before)
	}
}

func TestAWorkerBecomesAFullPeerOnItsDisk(t *testing.T) {
	first := apiOnly(t, "first")
	first.run(found)
	w := apiOnly(t, "w1")
	w.config.Engine = daemon.Containerd
	if err := w.config.Complete(); err != nil {
		t.Fatal(err)
	}
	at := net.JoinHostPort("127.0.0.1", strconv.Itoa(first.config.Port))
	if err := daemon.Join(t.Context(), w.config, daemon.Invitation{Address: at, Token: first.token(true)}, time.Now()); err != nil {
		t.Fatal(err)
	}
	before := first.recordOf("w1").Spec
	if _, err := daemon.BeginClassChange(t.Context(), w.config, first.token(true), false, nil); err == nil {
		t.Error("a worker's token makes a full peer")
	}
	change, err := daemon.BeginClassChange(t.Context(), w.config, first.token(false), false, func(s string) { t.Log(s) })
	if err != nil {
		t.Fatal(err)
	}
	if _, err := daemon.BeginClassChange(t.Context(), w.config, first.token(false), false, nil); err == nil {
		t.Error("two change it at a time")
	}
	if err := change.Run(t.Context(), time.Now()); err != nil {
		t.Fatal(err)
	}
	if err := change.Close(); err != nil {
		t.Fatal(err)
	}
	now := first.recordOf("w1").Spec
	if now.Class != v1alpha1.Full || now.Fingerprint != before.Fingerprint || now.ServerID == before.ServerID || now.ServerID != w.record(nil)["serverID"] {
		t.Errorf("on record: %+v; before: %+v; on the disk: %v", now, before, w.record(nil))
	}
}
