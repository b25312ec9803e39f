package daemon_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/daemon"
	"skein.dev/skein/guard"
)

const peersPath = "/apis/mesh.skein.dev/v1alpha1/peers/"

// record reads a peer's own record, and changes what is in change.
func (p *apiPeer) record(change map[string]any) map[string]any {
	p.Helper()
	path := filepath.Join(p.config.DataDir, "peer.json")
	raw, err := os.ReadFile(path)
	if err != nil {
		p.Fatal(err)
	}
	r := map[string]any{}
	if err := json.Unmarshal(raw, &r); err != nil {
		p.Fatal(err)
	}
	maps.Copy(r, change)
	if len(change) > 0 {
		if raw, err = json.Marshal(r); err == nil {
			err = os.WriteFile(path, raw, 0o600)
		}
		if err != nil {
			p.Fatal(err)
		}
	}
	return r
}

// serverOf is which server of the store the mesh has on record for a peer.
func (p *apiPeer) serverOf(name string) string {
	p.Helper()
	raw, err := p.client.Discovery().RESTClient().Get().AbsPath(peersPath + name).DoRaw(p.Context())
	var peer v1alpha1.Peer
	if err == nil {
		err = json.Unmarshal(raw, &peer)
	}
	if err != nil {
		p.Fatal(err)
	}
	return peer.Spec.ServerID
}

// block has the peer fail to replace its record until the returned function is called: a
// file on which something is mounted cannot be replaced.
func (p *apiPeer) block() (unblock func()) {
	p.Helper()
	if os.Geteuid() != 0 {
		p.Skip("mounts need root")
	}
	path := filepath.Join(p.config.DataDir, "peer.json")
	if err := unix.Mount(path, path, "", unix.MS_BIND, ""); err != nil {
		p.Fatal(err)
	}
	unblock = sync.OnceFunc(func() {
		if err := unix.Unmount(path, unix.MNT_DETACH); err != nil {
			p.Error(err)
		}
	})
	p.Cleanup(unblock)
	return unblock
}

// Others are told of a new server only when this peer cannot forget it any more;
// then it becomes that one, whenever it was cut off.
func TestAPeerBecomesTheServerThatTheMeshWasToldOf(t *testing.T) {
	first, second, third := apiOnly(t, "first"), apiOnly(t, "second"), apiOnly(t, "third")
	first.run(found)
	second.join(first)
	third.join(first)
	second.eventually("three voters", func() bool { return len(second.status().Store.Voters) == 3 })
	before := second.serverOf("third")

	third.stop()
	unblock := third.block()
	if err := third.lose("raft"); err == nil {
		t.Fatal("it starts without data")
	}
	if now := second.serverOf("third"); now != before {
		t.Errorf("a peer that cannot keep its new id has told the mesh of it: %s", now)
	}
	unblock()
	if err := third.tryStart(); err == nil || !strings.Contains(err.Error(), "starting over") {
		t.Fatalf("start without data: %v", err)
	}
	third.serve()

	third.stop()
	third.record(map[string]any{"next": "told"})
	patch := []byte(`{"spec":{"serverID":"told"}}`)
	if err := second.client.Discovery().RESTClient().Patch("application/merge-patch+json").AbsPath(peersPath + "third").Body(patch).Do(t.Context()).Error(); err != nil {
		t.Fatal(err)
	}
	if err := third.tryStart(); err == nil || !strings.Contains(err.Error(), "starting over") {
		t.Fatalf("start after the mesh was told of another server: %v", err)
	}
	third.serve()
	if r := third.record(nil); r["serverID"] != "told" || r["next"] != nil {
		t.Errorf("server %v, next %v; want the one that the mesh was told of", r["serverID"], r["next"])
	}
}

func TestTheOnlyVoterOfTwoPeersGoesOnWhenItIsTold(t *testing.T) {
	first, second := apiOnly(t, "first"), apiOnly(t, "second")
	first.run(found)
	unblock := first.block()
	second.join(first)
	first.eventually("a second peer", func() bool { return len(first.status().Peers) == 2 })
	if r := first.record(nil); r["seeds"] != nil {
		t.Fatalf("%v was written though nothing can be", r["seeds"])
	}
	unblock()
	first.eventually("what could not be written is written later", func() bool { return first.record(nil)["seeds"] != nil })

	// The other peer has entries that this one has lost. It is away while this
	// one stops, or it would vote from then on.
	second.stop()
	first.stop()
	end := first.cutLog(0)
	first.serve()
	second.serve()
	for _, name := range []string{"a", "b", "c"} {
		first.note(name)
	}
	second.eventually("the newest writes", func() bool { return second.has("c") })
	second.stop()
	first.stop()
	first.cutLog(end)
	// It is not stopped before it has a quorum again: upstream's API server exits
	// the process if it has to stop while it starts.
	ended := make(chan error, 1)
	go func() { ended <- second.tryStart() }()
	second.eventually("its answer who votes", func() bool { return len(second.status().Store.Voters) == 1 })

	err := first.lose("raft/tail.log")
	var hint interface{ Hint() string }
	if daemon.ExitCode(err) != guard.ExitConfig || !errors.As(err, &hint) || !strings.Contains(hint.Hint(), "accept-loss") {
		t.Fatalf("start without the newest entries: %v", err)
	}
	if err := os.WriteFile(filepath.Join(first.config.DataDir, "accept-loss"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := first.tryStart(); err == nil || daemon.ExitCode(err) == guard.ExitConfig {
		t.Fatalf("start after it was told: %v", err)
	}
	first.serve()
	second.eventually("a quorum", func() bool { return second.status().Quorum })
	for i := range 30 { // more than it has lost: only then can they be compared
		first.note(fmt.Sprint("later-", i))
	}
	if err := <-ended; err == nil || !strings.Contains(err.Error(), "starting over") {
		t.Errorf("a peer that has more than the only voter: %v; want it to give that up", err)
	}
	second.serve()
	second.eventually("what the only voter has, and no more", func() bool { return second.has("later-29") && !second.has("c") })
}

// cutLog deletes what follows the entry end in the log of a peer that is
// stopped, unless end is 0, and returns which was the last.
func (p *apiPeer) cutLog(end uint64) uint64 {
	p.Helper()
	db, err := raftboltdb.NewBoltStore(filepath.Join(p.config.DataDir, "raft", "raft.db"))
	if err != nil {
		p.Fatal(err)
	}
	last, err := db.LastIndex()
	if err == nil && end > 0 {
		err = db.DeleteRange(end+1, last)
	}
	if err := errors.Join(err, db.Close()); err != nil {
		p.Fatal(err)
	}
	return last
}

func (p *apiPeer) note(name string) {
	p.Helper()
	note := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}}
	if _, err := p.client.CoreV1().ConfigMaps("default").Create(p.Context(), note, metav1.CreateOptions{}); err != nil {
		p.Fatal(err)
	}
}

func (p *apiPeer) has(name string) bool {
	_, err := p.client.CoreV1().ConfigMaps("default").Get(p.Context(), name, metav1.GetOptions{})
	return err == nil
}
