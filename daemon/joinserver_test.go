package daemon_test

import (
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"skein.dev/skein/api/status"
	"skein.dev/skein/daemon"
)

func TestOfTwoMachinesWithOneNameOneIsAdmitted(t *testing.T) {
	first := apiOnly(t, "first")
	first.run(found)
	at := net.JoinHostPort("127.0.0.1", strconv.Itoa(first.config.Port))
	var all sync.WaitGroup
	errs := make([]error, 2)
	for i := range errs {
		twin, token := apiOnly(t, "debian"), first.token(false)
		if err := twin.config.Complete(); err != nil {
			t.Fatal(err)
		}
		all.Go(func() {
			errs[i] = daemon.Join(t.Context(), twin.config, daemon.Invitation{Address: at, Token: token}, time.Now())
		})
	}
	all.Wait()
	if (errs[0] == nil) == (errs[1] == nil) {
		t.Fatalf("got %v and %v, want one admitted", errs[0], errs[1])
	}
	late, token := apiOnly(t, "debian"), first.token(false)
	if err := late.config.Complete(); err != nil {
		t.Fatal(err)
	}
	first.eventually("the machine that has not started is seen to be dead", func() bool {
		return slices.ContainsFunc(first.status().Peers, func(p status.Peer) bool { return p.Name == "debian" && p.Health == "Dead" })
	})
	for _, err := range append(errs, daemon.Join(t.Context(), late.config, daemon.Invitation{Address: at, Token: token}, time.Now())) {
		if err != nil && !strings.Contains(err.Error(), "a peer with that name") {
			t.Errorf("refused with %v", err)
		}
	}
	if _, err := os.Stat(filepath.Join(late.config.DataDir, "peer.json")); err == nil {
		t.Error("a third machine of that name is admitted before the first has started")
	}
}
