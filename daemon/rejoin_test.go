package daemon_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/daemon"
	"skein.dev/skein/guard"
)

// lose stops the peer, deletes some of its data, and starts it once more. It
// returns why that has ended.
func (p *apiPeer) lose(path string) error {
	p.Helper()
	p.stop()
	if err := os.RemoveAll(filepath.Join(p.config.DataDir, path)); err != nil {
		p.Fatal(err)
	}
	return p.tryStart()
}

func (p *apiPeer) tryStart() error {
	ctx, cancel := context.WithTimeout(p.Context(), time.Minute)
	defer cancel()
	return daemon.Run(ctx, p.config.DataDir, "v1.37.2+skein.test", &lockedBuffer{})
}

// The peer that founded the cluster would found another one, and any voter
// would vote again, had they only kept their ids.
func TestAPeerWithoutItsDataComesBackAsANewServer(t *testing.T) {
	first, second, third := apiOnly(t, "first"), apiOnly(t, "second"), apiOnly(t, "third")
	first.run(found)
	second.join(first)
	third.join(first)
	voters := func() (n int) {
		for _, p := range second.status().Peers {
			if p.Raft == "leader" || p.Raft == "voter" {
				n++
			}
		}
		return n
	}
	second.eventually("three voters", func() bool { return voters() == 3 })
	second.eventually("who has started waits for its start no more: its name can be taken when it is dead", func() bool {
		raw, err := first.client.Discovery().RESTClient().Get().AbsPath("/apis/mesh.skein.dev/v1alpha1/peers/third").DoRaw(t.Context())
		return err == nil && !strings.Contains(string(raw), "joined-at")
	})
	note := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "note"}, Data: map[string]string{"k": "v"}}
	if _, err := first.client.CoreV1().ConfigMaps("default").Create(t.Context(), note, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	cluster := first.status().Cluster
	if err := first.lose("raft"); err == nil || !strings.Contains(err.Error(), "starting over") || daemon.ExitCode(err) == guard.ExitConfig {
		t.Fatalf("start without data: %v", err)
	}
	first.serve()
	if _, err := first.client.CoreV1().ConfigMaps("default").Get(t.Context(), "note", metav1.GetOptions{}); err != nil {
		t.Errorf("what was acknowledged before: %v", err)
	}
	second.eventually("three voters again", func() bool { return voters() == 3 && len(second.status().Peers) == 3 })
	if got := first.status(); got.Cluster != cluster || got.Store.Incarnation != second.status().Store.Incarnation {
		t.Errorf("cluster %s, incarnation %s: not the one it was", got.Cluster, got.Store.Incarnation)
	}
}

func TestTheOnlyPeerWithoutItsDataSaysSoAndFoundsNothing(t *testing.T) {
	p := apiOnly(t, "solo")
	p.run(found)
	err := p.lose("raft")
	var hint interface{ Hint() string }
	if daemon.ExitCode(err) != guard.ExitConfig || !errors.As(err, &hint) || !strings.Contains(hint.Hint(), "raft") {
		t.Fatalf("start without data: %v, want an error that no restart mends, and its remedy", err)
	}
	if left, err := os.ReadDir(filepath.Join(p.config.DataDir, "raft")); err == nil {
		t.Errorf("it has made %v", left)
	}
}

func TestTheOnlyPeerGoesOnWithoutItsNewestWritesWhenItIsTold(t *testing.T) {
	p := apiOnly(t, "solo")
	p.run(found)
	err := p.lose("raft/tail.log")
	var hint interface{ Hint() string }
	if daemon.ExitCode(err) != guard.ExitConfig || !errors.As(err, &hint) || !strings.Contains(hint.Hint(), "accept-loss") {
		t.Fatalf("start without the newest entries: %v", err)
	}
	if err := os.WriteFile(filepath.Join(p.config.DataDir, "accept-loss"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := p.tryStart(); err == nil || daemon.ExitCode(err) == guard.ExitConfig {
		t.Fatalf("start after it was told: %v", err)
	}
	p.serve()
}

// The first peer loses the writes in which the second has joined.
func TestAPeerThatJoinedInLostWritesComesBackByItself(t *testing.T) {
	first, second := apiOnly(t, "first"), apiOnly(t, "second")
	first.run(found)
	first.stop()
	end := first.cutLog(0)
	first.serve()
	second.join(first)
	first.eventually("it will know whom to ask", func() bool { return first.record(nil)["seeds"] != nil })
	second.stop()
	first.stop()
	first.cutLog(end)
	ended := make(chan error, 1)
	go func() { ended <- second.tryStart() }()
	second.eventually("its answer who votes", func() bool { return len(second.status().Store.Voters) == 1 })
	if err := first.lose("raft/tail.log"); err == nil {
		t.Fatal("it starts without the newest entries")
	}
	if err := os.WriteFile(filepath.Join(first.config.DataDir, "accept-loss"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := first.tryStart(); err == nil || daemon.ExitCode(err) == guard.ExitConfig {
		t.Fatalf("start after it was told: %v", err)
	}
	first.serve()
	if err := <-ended; err == nil || daemon.ExitCode(err) == guard.ExitConfig {
		t.Fatalf("the peer that the mesh has forgotten: %v; want it to start again", err)
	}
	if err := second.tryStart(); err == nil || !strings.Contains(err.Error(), "starting over") {
		t.Fatalf("its next start: %v", err)
	}
	second.serve()
	first.note("later")
	second.eventually("what the mesh has", func() bool { return second.has("later") })
	if gone, err := daemon.ReadFarewell(second.config.DataDir); gone != nil || err != nil {
		t.Errorf("it takes itself for removed: %v, %v", gone, err)
	}
}
