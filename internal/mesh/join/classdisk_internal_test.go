package join

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/raftstore"
)

// storeReply makes the data directory of c that of a worker, or of a full peer, as the mesh's
// reply to its request to join does.
func storeReply(t *testing.T, c Applicant, k *identity.Keyring, id member.ServerID, worker bool) {
	t.Helper()
	r := &datadir.Record{Name: "m1", ServerID: id}
	own := c.Wanted.Encode()
	own[roster.PodCIDRSetting] = "10.244.7.0/24"
	keys, err := identity.JoinKeys()
	if worker {
		keys, err = identity.NewWorkerKey()
	}
	if err != nil {
		t.Fatal(err)
	}
	requests, err := identity.Requests(r.Name, keys)
	if err != nil {
		t.Fatal(err)
	}
	m := identity.Machine{Name: r.Name, ServerID: id, Addresses: c.Addresses}
	if worker {
		b, err := k.SignWorker(m, requests[identity.UseWorker], time.Now())
		if err != nil {
			t.Fatal(err)
		}
		b.Settings = own
		if err := storeWorker(r, c, b, keys); err != nil {
			t.Fatal(err)
		}
		return
	}
	b, err := k.Bundle()
	if err != nil {
		t.Fatal(err)
	}
	if b.Certificates, err = k.SignJoin(m, requests, time.Now()); err != nil {
		t.Fatal(err)
	}
	b.Settings = own
	if err := storeBundle(r, c, b, keys, time.Now()); err != nil {
		t.Fatal(err)
	}
}

// checkWhole fails unless the data directory is that of the server id, with nothing of another.
func checkWhole(t *testing.T, c Applicant, id member.ServerID, worker bool) {
	t.Helper()
	r, err := datadir.LoadRecord(c.DataDir)
	if err != nil {
		t.Fatal(err)
	}
	if r.ServerID != id || r.Worker != worker {
		t.Errorf("it is the server %s, a worker: %t; want %s, %t", r.ServerID, r.Worker, id, worker)
	}
	kubeconfig, err := os.ReadFile(c.Kubeconfig)
	if err != nil {
		t.Fatal(err)
	}
	if worker {
		_, err = c.Keys().LoadWorker()
	} else {
		_, err = c.Keys().Load()
	}
	if user := map[bool]string{true: "name: node", false: "name: admin"}[worker]; err != nil || !strings.Contains(string(kubeconfig), user) {
		t.Errorf("keys: %v; kubeconfig, which should have %q:\n%s", err, user, kubeconfig)
	}
	secrets, _ := filepath.Glob(filepath.Join(c.DataDir, "*", "secrets.json"))
	_, noStore := os.Stat(filepath.Join(c.DataDir, datadir.RaftDir))
	if worker == (len(secrets) > 0) || worker != os.IsNotExist(noStore) {
		t.Errorf("a worker: %t; secrets of the mesh: %v; the store: %v", worker, secrets, noStore)
	}
	if !worker {
		if have, err := raftstore.ServerID(filepath.Join(c.DataDir, datadir.RaftDir)); err != nil || have != id {
			t.Errorf("the store is that of %s, %v", have, err)
		}
	}
	if left, _ := filepath.Glob(nextPath(c.Machine) + "*"); len(left) > 0 {
		t.Errorf("left over: %v", left)
	}
}

func TestAClassChangeThatIsCutOffAnywhereLeavesOnePeerOrTheOther(t *testing.T) {
	k, err := identity.NewKeyring(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	for _, worker := range []bool{true, false} {
		begin := func(t *testing.T) (c, next Applicant) {
			t.Helper()
			dir := t.TempDir()
			c = newApplicant()
			c.Name, c.DataDir, c.StateDir, c.Kubeconfig = "m1", filepath.Join(dir, "data"), filepath.Join(dir, "run"), filepath.Join(dir, "kubeconfig.yaml")
			c.Addresses = []netip.Addr{netip.MustParseAddr("192.0.2.7")}
			storeReply(t, c, k, "old", !worker)
			next = c
			next.DataDir, next.Kubeconfig = unfinishedPath(c.Machine), filepath.Join(unfinishedPath(c.Machine), nextKubeconfig)
			storeReply(t, next, k, "new", worker)
			return c, next
		}
		t.Run(fmt.Sprintf("worker %t, before it is complete", worker), func(t *testing.T) {
			c, _ := begin(t)
			if err := FinishClassChange(c.Machine); err != nil {
				t.Fatal(err)
			}
			checkWhole(t, c, "old", !worker)
		})
		for done := range 6 {
			t.Run(fmt.Sprintf("worker %t, after %d steps", worker, done), func(t *testing.T) {
				c, next := begin(t)
				if err := os.Rename(next.DataDir, nextPath(c.Machine)); err != nil {
					t.Fatal(err)
				}
				r, err := datadir.LoadRecord(nextPath(c.Machine))
				if err != nil {
					t.Fatal(err)
				}
				for _, step := range placeSteps(c.Machine, r)[:done] {
					if err := step(); err != nil {
						t.Fatal(err)
					}
				}
				if done == 1 { // and in the middle of the next
					if err := os.RemoveAll(string(c.Keys())); err != nil {
						t.Fatal(err)
					}
				}
				if err := FinishClassChange(c.Machine); err != nil {
					t.Fatal(err)
				}
				checkWhole(t, c, "new", worker)
			})
		}
	}
}
