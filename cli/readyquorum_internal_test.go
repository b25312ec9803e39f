//go:build linux && !clientonly

package cli

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"skein.dev/skein/api/status"
	"skein.dev/skein/daemon"
)

// A peer that joins on a busy machine knows no leader at first.
func TestAPeerThatHasFoundTheQuorumIsWaitedForAgain(t *testing.T) {
	t.Parallel()
	var quorum atomic.Bool
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(status.Mesh{Quorum: quorum.Load()})
	}))
	defer api.Close()
	dir := t.TempDir()
	w := &startWatcher{cfg: daemon.Config{StateDir: dir, Kubeconfig: filepath.Join(dir, "kubeconfig")}}
	kubeconfig := fmt.Appendf(nil, "{current-context: c, contexts: [{name: c, context: {cluster: c}}], clusters: [{name: c, cluster: {server: %q}}]}", api.URL)
	if err := os.WriteFile(w.cfg.Kubeconfig, kubeconfig, 0o600); err != nil {
		t.Fatal(err)
	}
	if !w.readProgress(t.Context()).noQuorum {
		t.Fatal("the missing quorum is not seen")
	}
	quorum.Store(true)
	if w.readProgress(t.Context()).noQuorum {
		t.Error("the peer still counts as without a quorum, and is given up after 20 s however it gets on")
	}
}
