package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"skein.dev/skein/api/status"
)

// someMesh is a mesh of three in which all goes wrong that fits on a screen.
func someMesh(now time.Time) *status.Mesh {
	at := func(d time.Duration) time.Time { return now.Add(-d) }
	nodeReady := status.Condition{Type: "Ready", Status: "True", Reason: "KubeletReady", Message: "kubelet is ready", Since: at(72 * time.Hour)}
	m := &status.Mesh{
		Cluster: "fbb0c75f-1111", Quorum: true, Answered: "node2",
		Leaders: status.Leaders{Store: "node2", Scheduler: "node3", Controllers: "node2"},
		Peers: []status.Peer{
			{Name: "node1", Address: "198.19.7.1", Health: "Dead", Since: at(4 * time.Minute), Raft: "voter", Vote: "yes, nobody can replace it", Ready: true, Version: "v1.37.2"},
			{
				Name: "node2", Address: "198.19.7.2", Here: true, Health: "Alive", Since: at(73 * time.Hour), Raft: "leader", Answers: true,
				Ready: true, Version: "v1.37.2", Conditions: []status.Condition{nodeReady},
			},
			{
				Name: "node3", Address: "198.19.7.3", Health: "Alive", Since: at(73 * time.Hour), Raft: "voter", Answers: true,
				Ready: true, Cordoned: true, Version: "v1.37.2", Log: "/var/lib/skein/skein.log",
				Disk: &status.Disk{FreeBytes: 12e9, SizeBytes: 100e9},
				Conditions: []status.Condition{nodeReady, {
					Type: "DiskPressure", Status: "True", Reason: "KubeletHasDiskPressure", Message: "kubelet has disk pressure", Since: at(time.Hour),
				}},
			},
		},
	}
	m.Diagnose(now)
	return m
}

// TestStatusOutput compares with the files of testdata/status; SKEIN_UPDATE=1
// writes them.
func TestStatusOutput(t *testing.T) {
	now := time.Date(2026, 12, 17, 16, 0, 0, 0, time.UTC)
	lost := someMesh(now)
	lost.Peers[2].Health, lost.Peers[2].Answers, lost.Peers[2].Version, lost.Quorum = "Dead", false, "v1.37.1", false
	lost.Diagnose(now)
	alone := &status.Mesh{Peers: []status.Peer{{
		Name: "node1", Address: "198.19.7.1", Here: true,
		Daemon: &status.Daemon{State: "crashing", LastWords: "listen on :6443: address already in use"},
	}}}
	alone.Diagnose(now)
	for name, v := range map[string]struct {
		mesh *status.Mesh
		view statusView
	}{
		"warning.txt":   {someMesh(now), statusView{}},
		"warning.json":  {someMesh(now), statusView{flags: statusFlags{form: output{"json"}}}},
		"peer.txt":      {someMesh(now), statusView{peer: "node3"}},
		"no-quorum.txt": {lost, statusView{}},
		"alone.txt":     {alone, statusView{}},
	} {
		t.Run(name, func(t *testing.T) {
			got, healthy, err := v.view.renderStatus(v.mesh, now)
			if err != nil || healthy {
				t.Fatalf("healthy %t, %v", healthy, err)
			}
			path := filepath.Join("testdata", "status", name)
			if os.Getenv("SKEIN_UPDATE") != "" {
				if err := os.WriteFile(path, got, 0o644); err != nil {
					t.Fatal(err)
				}
			}
			want, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			if !bytes.Equal(got, want) {
				t.Errorf("got:\n%s\nwant:\n%s", got, want)
			}
		})
	}
}

func TestNoMachineWritesToTheTerminalOfWhoAsksForTheStatus(t *testing.T) {
	now := time.Now()
	m := someMesh(now)
	m.Peers[1].Version = "v1\x1b]52;c;cm0gLXJm\a"
	for _, view := range []statusView{{}, {peer: m.Peers[1].Name}} {
		got, _, err := view.renderStatus(m, now)
		if err != nil || bytes.Contains(got, []byte("\x1b")) || !bytes.Contains(got, []byte(`v1\u001b]52`)) {
			t.Errorf("%v: %q", err, got)
		}
	}
}

func TestStatusWarnsOfTheQuotaBeforeTheStoreIsFull(t *testing.T) {
	for used, want := range map[int64]string{
		799:  "",
		800:  "store: it uses 80 % of its quota (800 of 1000 MiB): at 100 % new objects are refused\n  > delete objects",
		1000: "store: it uses 100 % of its quota (1000 of 1000 MiB): new objects are refused",
	} {
		m := &status.Mesh{Answered: "a", Quorum: true, Store: status.Store{UsedBytes: used << 20, QuotaBytes: 1000 << 20}}
		m.Diagnose(time.Now())
		got, healthy, err := statusView{}.renderStatus(m, time.Now())
		if err != nil || healthy != (used < 1000) || !bytes.Contains(got, []byte(want)) || bytes.Contains(got, []byte("quota")) != (want != "") {
			t.Errorf("%d MiB: healthy %t, %v:\n%s", used, healthy, err, got)
		}
	}
}
