package daemon

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"

	"skein.dev/skein/api/component"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/raftstore"
	"skein.dev/skein/raftstore/storetest"
)

// openBlankStore opens a store that no leader has met yet, as after a loss.
func openBlankStore(t *testing.T) *raftstore.Store {
	t.Helper()
	s, err := raftstore.Open(raftstore.Config{ServerID: "server-1", Name: "p1", Storage: storetest.Memory()})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}

func TestAnEmptyReplicaIsNotTakenForTheTruth(t *testing.T) {
	for rule, blank := range map[string]bool{"the data were lost": true, "no quorum, but a replica": false} {
		t.Run(rule, func(t *testing.T) {
			dir := t.TempDir()
			file := filepath.Join(dir, namesFile)
			if err := os.WriteFile(file, []byte("names of before"), 0o600); err != nil {
				t.Fatal(err)
			}
			synctest.Test(t, func(t *testing.T) {
				p := &node{nodeNetwork: &nodeNetwork{}, nodeConfig: nodeConfig{clusterAccess: &clusterAccess{
					base:      &base{Config: Config{StateDir: dir}, record: &datadir.Record{Name: "p1"}, log: slog.New(slog.DiscardHandler)},
					informers: informers.NewSharedInformerFactory(fake.NewClientset(), 0),
				}}}
				r := &replica{store: openBlankStore(t), wasEmpty: blank}
				core := p.informers.Core().V1()
				if err := component.IndexPodsByNode(core.Pods().Informer()); err != nil {
					t.Fatal(err)
				}
				core.Nodes().Informer()
				core.Services().Informer()
				core.ConfigMaps().Informer()
				p.informers.Discovery().V1().EndpointSlices().Informer()
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				synced := make(chan error, 1)
				go func() { synced <- p.waitForNodes(ctx) }()
				ended := make(chan error, 1)
				go func() { ended <- p.keepNames(ctx) }()
				if err := r.whenFilled(p.runInformers)(ctx); err != nil {
					t.Error(err)
				}
				if err := <-synced; (err != nil) != blank {
					t.Errorf("parts that read the replica: %v", err)
				}
				if err := <-ended; err != nil {
					t.Error(err)
				}
			})
			if now, err := os.ReadFile(file); err != nil || (string(now) == "names of before") != blank {
				t.Errorf("names for the standby: %s, %v", now, err)
			}
		})
	}
}
