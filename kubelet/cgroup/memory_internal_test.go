package cgroup

import (
	"os"
	"path/filepath"
	"testing"
)

func TestCachedFilesAreNotMemoryInUse(t *testing.T) {
	for version, files := range map[string]map[string]string{
		"v1": {"memory.usage_in_bytes": "900\n", "memory.stat": "cache 1\nactive_file 1\ntotal_inactive_file 300\ntotal_active_file 500\n"},
		"v2": {"memory.current": "900\n", "memory.stat": "anon 100\ninactive_file 300\nactive_file 450\nslab_reclaimable 50\n"},
	} {
		dir := t.TempDir()
		for name, text := range files {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		tree := &Tree{hierarchies: []hierarchy{{dir: dir, unified: version == "v2", controllers: []string{"memory"}}}}
		if got, err := tree.ReadMemoryInUse("/"); got != 100 || err != nil {
			t.Errorf("%s: got %d, %v; want 100", version, got, err)
		}
	}
}
