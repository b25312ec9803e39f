package daemon_test

import (
	"bytes"
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"skein.dev/skein/daemon"
)

// countFiles returns how many files below dir have that content.
func countFiles(t *testing.T, dir, content string) (n int) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		raw, err := os.ReadFile(path)
		if string(raw) == content {
			n++
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func TestANewPeerDeletesNothingThatItFinds(t *testing.T) {
	first := apiOnly(t, "first")
	first.run(found)
	backup := first.fetchBackup()
	restore := func(backup []byte) func(context.Context, daemon.Config) error {
		return func(ctx context.Context, c daemon.Config) error {
			b, state, err := daemon.ReadBackup(bytes.NewReader(backup))
			if err != nil {
				return err
			}
			return daemon.CreateFrom(ctx, c, b, state, time.Now())
		}
	}
	join := func(ctx context.Context, c daemon.Config) error {
		return daemon.Join(ctx, c, daemon.Invitation{Address: first.address(), Token: first.token(false)}, time.Now())
	}
	cluster := []string{"data/keys/cluster.json", "data/raft/raft.db", "data/raft/snapshots/1/state.bin", "kubeconfig.yaml"}
	remains := []string{"data/keys/cluster.json", "data/raft/raft.db", "data/raft/lost/raft.db"}
	const refusal, damage = "holds the data of a cluster", "restore the state of the backup"
	for _, c := range []struct {
		rule   string
		files  []string
		create func(context.Context, daemon.Config) error
		want   string
	}{
		{"restore refuses a cluster", cluster, restore(backup), refusal},
		{"join refuses a cluster", cluster, join, refusal},
		{"up sets remains aside", remains, found, ""},
		{"restore sets remains aside", remains, restore(backup), ""},
		{"a restore that fails keeps them, and the kubeconfig", append([]string{"kubeconfig.yaml"}, remains...), restore(backup[:len(backup)-100]), damage},
		{"a restore that fails removes what it has made", nil, restore(backup[:len(backup)-100]), damage},
		{"a restore that was cut off can be repeated", append([]string{"data/restoring"}, cluster[:3]...), restore(backup), ""},
		{"join sets remains aside", remains, join, ""},
	} {
		t.Run(c.rule, func(t *testing.T) {
			p := apiOnly(t, "second")
			dir, precious := filepath.Dir(p.config.DataDir), 0
			for _, name := range c.files {
				path, content := filepath.Join(dir, name), ""
				if name != "data/restoring" {
					content = "precious"
					precious++
				}
				if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			if err := p.config.Complete(); err != nil {
				t.Fatal(err)
			}
			if err := c.create(t.Context(), p.config); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
			if got := countFiles(t, dir, "precious"); got != precious {
				t.Errorf("%d of %d files are left", got, precious)
			}
			if left, _ := filepath.Glob(filepath.Join(p.config.DataDir, "*")); len(c.files) == 0 && len(left) > 0 {
				t.Errorf("it leaves %v", left)
			}
		})
	}
}
