package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestANewPeerTakesNoFoldersOfOthersForItsOwn(t *testing.T) {
	for rule, c := range map[string]struct {
		files   []string
		refused bool
	}{
		"other names do no harm":        {files: []string{"notes.txt", "volumes/pvc-1/disk.img"}},
		"/var/lib has containerd":       {files: []string{"dpkg/status", "containerd/meta.db"}, refused: true},
		"a home has keys":               {files: []string{"notes.txt", "keys/id_ed25519"}, refused: true},
		"/srv has an app called next":   {files: []string{"notes.txt", "next/package.json"}, refused: true},
		"/opt has cni":                  {files: []string{"notes.txt", "cni/bin/bridge"}, refused: true},
		"/srv has a registry's images":  {files: []string{"notes.txt", "registry/docker/registry/v2/blob"}, refused: true},
		"a registry's CA is put there":  {files: []string{"notes.txt", "registry/example.com:5443/ca.crt"}},
		"logins are put there":          {files: []string{"notes.txt", "kubelet/config.json"}},
		"a mirror is named":             {files: []string{"notes.txt", "registry/_default/hosts.toml"}},
		"a peer has lost its store":     {files: []string{"notes.txt", "skein.log", "containerd/meta.db"}},
		"an attempt has left a keyring": {files: []string{"notes.txt", "keys/ca-serving.pem"}},
	} {
		dir := t.TempDir()
		makeEmptyFiles(t, dir, c.files...)
		if err := CheckUnused(dir); err != nil != c.refused {
			t.Errorf("%s: got %v", rule, err)
		}
	}
}

func makeEmptyFiles(t *testing.T, dir string, names ...string) {
	t.Helper()
	for _, name := range names {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
}
