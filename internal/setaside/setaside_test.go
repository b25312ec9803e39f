package setaside_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"skein.dev/skein/internal/setaside"
)

func TestFoldersGoAfterTheirTimeAndNothingElseDoes(t *testing.T) {
	const day = 24 * time.Hour
	dir := t.TempDir()
	add := func(names ...string) {
		for _, name := range names {
			path := filepath.Join(dir, name)
			if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600)); err != nil {
				t.Fatal(err)
			}
		}
	}
	others := []string{"raft/raft.db", "raft/lost+found/1", "raft/lost-keep/raft.db", "lost-7/notes", "lost-luggage/keys/a", "volumes/pvc-1/disk.img", "mine/keys/a"}
	add(others...)
	if err := errors.Join(os.Symlink("mine", filepath.Join(dir, "lost-8")), os.Symlink("../mine", filepath.Join(dir, "raft/lost-9"))); err != nil {
		t.Fatal(err)
	}
	k := setaside.New(dir)
	for _, step := range []struct {
		rule, adds    string
		healthyFor    time.Duration
		lowDisk       bool
		deleted, kept string
	}{
		{rule: "files of others do not count", healthyFor: 8 * day},
		{rule: "the time is stated", adds: "raft/lost/raft.db lost-7/keys/a", kept: "lost-7/keys in 7 days, raft/lost in 7 days"},
		{rule: "it runs", healthyFor: 7*day - time.Minute, kept: "lost-7/keys within a day, raft/lost within a day"},
		{rule: "each has its own", adds: "raft/lost-2/raft.db lost-1/keys/a", healthyFor: time.Minute, deleted: "lost-7/keys raft/lost", kept: "lost-1/keys in 7 days, raft/lost-2 in 7 days"},
		{rule: "a low disk leaves a day", lowDisk: true, kept: "lost-1/keys in 7 days, raft/lost-2 within a day"},
		{rule: "and then takes stores", healthyFor: day, lowDisk: true, deleted: "raft/lost-2", kept: "lost-1/keys in 6 days"},
	} {
		add(strings.Fields(step.adds)...)
		k.Look()
		deleted, err := k.Expire(step.healthyFor, step.lowDisk)
		if kept := strings.Join(k.Describe(step.lowDisk), ", "); err != nil || strings.Join(deleted, " ") != step.deleted || kept != step.kept {
			t.Errorf("%s: deleted are %q, kept %q, error %v", step.rule, deleted, kept, err)
		}
	}
	for _, name := range others {
		if _, err := os.Stat(filepath.Join(dir, name)); err != nil {
			t.Error(err)
		}
	}
}
