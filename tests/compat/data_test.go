package compat_test

import (
	"encoding/json"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// The store of the first builds is opened by a test of raftstore.
func TestDataOfEachReleaseOpenWhole(t *testing.T) {
	for _, release := range releases {
		t.Run(release, func(t *testing.T) {
			l, stored := startLab(t, findProgram(t), "--peers", "1"), t.TempDir()
			run(t, "tar", "-xzf", "tests/compat/testdata/"+release+".tar.gz", "-C", stored)
			shop, err := filepath.Abs("testdata/shop.yaml")
			if err != nil {
				t.Fatal(err)
			}
			checkObjects := func(from string) {
				got, want := decodeObjects(t, l.awaitSkein("get", "-f", shop, "-o", "json")), decodeObjects(t, readFile(t, stored+"/objects.json"))
				if diff := cmp.Diff(want, got); diff != "" || len(got) == 0 {
					t.Errorf("the objects of the %s (-want +got):\n%s", from, diff)
				}
			}
			forgetPeer := func() {
				l.run("kill", "p1")
				run(t, "sh", "-ec", `cd "$0/p1"; rm -rf peer.json keys raft volumes kubelet`, l.dir)
			}

			forgetPeer()
			run(t, "cp", "-a", stored+"/data/.", l.dir+"/p1")
			l.runSkein("start", "--detach")
			checkObjects("data directory")
			if got := l.awaitSkein("exec", "-n", "shop", "db-0", "--", "cat", "/data/row"); got != "committed\n" {
				t.Errorf("the volume has %q", got)
			}

			forgetPeer()
			l.runSkein("snapshot", "restore", stored+"/backup", "--key-file", stored+"/backup.key", "--detach")
			checkObjects("backup")
		})
	}
}

// object is what of an object stays as it is while its cluster runs.
type object struct {
	Kind                   string
	Metadata               struct{ Name, UID, CreationTimestamp string }
	Spec, Data, BinaryData any
}

func decodeObjects(t *testing.T, text string) []object {
	t.Helper()
	var list struct{ Items []object }
	if err := json.Unmarshal([]byte(text), &list); err != nil {
		t.Fatal(err)
	}
	return list.Items
}
