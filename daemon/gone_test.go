package daemon_test

import (
	"errors"
	"strings"
	"testing"

	"k8s.io/client-go/tools/clientcmd"

	"skein.dev/skein/daemon"
	"skein.dev/skein/guard"
)

// removeBy has the peer take another one out of the mesh.
func (p *apiPeer) removeBy(name string, force bool) error {
	p.Helper()
	cfg, err := clientcmd.BuildConfigFromFlags("", p.config.Kubeconfig)
	if err != nil {
		p.Fatal(err)
	}
	return daemon.Remove(p.Context(), cfg, name, force, func(line string) { p.Log(line) })
}

// mustBeRemoved checks why a daemon has ended.
func mustBeRemoved(t *testing.T, name string, err error) {
	t.Helper()
	var hint interface{ Hint() string }
	if daemon.ExitCode(err) != guard.ExitConfig || !strings.Contains(err.Error(), "peer "+name+" was removed from the cluster") || !errors.As(err, &hint) {
		t.Errorf("peer %s ended with %v; want that it was removed, for good, and what to do", name, err)
	}
}

func TestAPeerThatWasRemovedFindsItOut(t *testing.T) {
	first, second, third := apiOnly(t, "first"), apiOnly(t, "second"), apiOnly(t, "third")
	first.run(found)
	second.join(first)
	third.join(first)
	second.eventually("three voters", func() bool { return len(second.status().Store.Voters) == 3 })

	third.stop()
	if err := first.removeBy("third", false); err == nil || !strings.Contains(err.Error(), "third is not dead but Stopped") {
		t.Errorf("a machine that lives is removed without force: %v", err)
	}
	if err := first.removeBy("nobody", false); err == nil || !strings.Contains(err.Error(), "the cluster has no peer nobody") {
		t.Errorf("remove who is not there: %v", err)
	}
	if err := first.removeBy("first", true); err == nil || !strings.Contains(err.Error(), "you are connected to") {
		t.Errorf("remove the peer that answers: %v", err)
	}
	if err := first.removeBy("third", true); err != nil {
		t.Fatal(err)
	}
	mustBeRemoved(t, "third", third.tryStart())
	mustBeRemoved(t, "third", third.tryStart()) // by now it has written that down

	// One that runs is told by nobody and asks.
	second.stop()
	ended := make(chan error, 1)
	go func() { ended <- second.tryStart() }()
	// Upstream's API server exits the process if it is stopped while it starts.
	second.eventually("the second peer is ready", func() bool {
		_, err := second.client.Discovery().RESTClient().Get().AbsPath("/readyz").DoRaw(t.Context())
		return err == nil
	})
	if err := first.removeBy("second", true); err != nil {
		t.Fatal(err)
	}
	mustBeRemoved(t, "second", <-ended)
	first.note("alone")
}

func TestTheOnlyVoterHandsOverWhenItLeaves(t *testing.T) {
	first, second := apiOnly(t, "first"), apiOnly(t, "second")
	first.run(found)
	around := func(p *apiPeer) *daemon.Surroundings {
		t.Helper()
		s, err := daemon.LookAround(t.Context(), p.config)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	if err := around(first).CanLeave(); err == nil || !strings.Contains(err.Error(), "first is the cluster's only peer") {
		t.Errorf("the only peer may leave: %v", err)
	}
	second.join(first)
	first.eventually("it knows the other", func() bool { return len(around(first).Others) == 1 })
	if loss := around(first).Loss(); !strings.HasPrefix(loss, "first is the only voter: second cannot make changes") {
		t.Errorf("what stops without the only voter: %q", loss)
	}
	second.stop()
	if err := around(first).CanLeave(); err == nil || !strings.Contains(err.Error(), "no other peer answers: second") {
		t.Errorf("the only voter may leave while nobody can take over: %v", err)
	}
	second.serve()
	first.stop() // and with it the vote goes
	second.eventually("the vote", func() bool { return second.status().Quorum })
	if err := around(first).Leave(t.Context(), first.config, false, func(string) {}); err != nil {
		t.Fatal(err)
	}
	if gone := around(first).Gone; gone == nil || gone.Removed {
		t.Errorf("a peer that left does not know it: %+v", gone)
	}
	second.note("alone")
}
