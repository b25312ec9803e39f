package backup_test

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"
	"k8s.io/apiserver/pkg/storage/value/encrypt/identity"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/role"
	"skein.dev/skein/apiserver/storage/memstore"
	"skein.dev/skein/backup"
)

// roles is the table of roles as one peer sees it.
type roles struct {
	mu      sync.Mutex // guards the fields below
	holder  string
	epoch   uint64
	changed chan struct{}
}

func (r *roles) Assignments() []role.Assignment {
	r.mu.Lock()
	defer r.mu.Unlock()
	return []role.Assignment{{Role: role.Controllers, Holder: r.holder, Epoch: r.epoch}}
}

func (r *roles) RoleChanged() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.changed
}

func (r *roles) assign(holder string, epoch uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.holder, r.epoch = holder, epoch
	close(r.changed)
	r.changed = make(chan struct{})
}

// mesh is a store with the keepers of some peers. The root is where all locations are: each
// peer has its own /own, and all share what is elsewhere.
type mesh struct {
	*testing.T

	store  *memstore.Store
	server *backup.Server
	root   string
	key    *age.X25519Identity
	full   atomic.Bool // no backup can be written
}

func newMesh(t *testing.T) *mesh {
	t.Helper()
	key, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	m := &mesh{T: t, store: memstore.New(), root: t.TempDir(), key: key}
	m.server = &backup.Server{Store: m.store, Sealer: identity.NewEncryptCheckTransformer(), Recorded: func(string) bool { return true }}
	return m
}

func (m *mesh) dir(peer, location string) string {
	if location == "/own" {
		return filepath.Join(m.root, peer)
	}
	return filepath.Join(m.root, "shared")
}

// start runs a peer's keeper, which goes by table, and returns what ends it.
func (m *mesh) start(peer string, table *roles) (stop func()) {
	m.Helper()
	for _, location := range []string{"/own", "/shared"} {
		if err := os.MkdirAll(m.dir(peer, location), 0o700); err != nil {
			m.Fatal(err)
		}
	}
	k := backup.NewKeeper(backup.Config{
		Self: member.Name(peer), Store: m.store, Roles: table, Sealer: m.server.Sealer, Cluster: "c1", Incarnation: "i1",
		Write: func(_ context.Context, w io.Writer) error {
			if m.full.Load() {
				return errors.New("no space left")
			}
			return writeText("state")(w)
		},
		Open: func(t backup.Target) (backup.Place, error) {
			return backup.Target{Location: m.dir(peer, t.Location)}.Open()
		},
	})
	ctx, cancel := context.WithCancel(context.WithoutCancel(m.Context()))
	var running sync.WaitGroup
	running.Go(func() {
		if err := k.Run(ctx); err != nil {
			m.Errorf("keeper of %s: %v", peer, err)
		}
	})
	return sync.OnceFunc(func() { cancel(); running.Wait() })
}

// schedule sets a schedule.
func (m *mesh) schedule(location, cron string, keep int) {
	m.Helper()
	if err := m.server.Set(m.Context(), &backup.Schedule{
		Target: backup.Target{Location: location, AccessKey: "a", SecretKey: "b"}, Cron: cron, Keep: keep, Recipient: m.key.Recipient().String(),
	}); err != nil {
		m.Fatal(err)
	}
}

func (m *mesh) state() backup.State {
	m.Helper()
	st, err := m.server.ReadState(m.Context())
	if err != nil {
		m.Fatal(err)
	}
	return st
}

// count returns how many backups a peer finds at a location. All are whole.
func (m *mesh) count(peer, location string) int {
	m.Helper()
	p := openPlace(m.T, backup.Target{Location: m.dir(peer, location)})
	names := listNames(m.T, p)
	for _, name := range names {
		r, err := p.Open(m.Context(), name)
		if err != nil {
			m.Fatal(err)
		}
		defer r.Close()
		state, err := backup.Unseal(r, m.key)
		if err != nil {
			m.Fatalf("%s: %v", name, err)
		}
		if text, err := io.ReadAll(state); err != nil || string(text) != "state" {
			m.Errorf("%s holds %q, %v", name, text, err)
		}
	}
	return len(names)
}

func (m *mesh) expect(what string, got, want int) {
	m.Helper()
	if got != want {
		m.Errorf("%s: %d, want %d", what, got, want)
	}
}

func newRoles(holder string) *roles {
	return &roles{holder: holder, epoch: 1, changed: make(chan struct{})}
}

func TestEachPeerKeepsBackupsInItsOwnDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, table := newMesh(t), newRoles("p1")
		defer m.start("p1", table)()
		defer m.start("p2", table)()
		m.schedule("/own", "@every 6h", 3)
		time.Sleep(5 * time.Minute)
		m.expect("p1 at first", m.count("p1", "/own"), 1)
		m.expect("p2 at first", m.count("p2", "/own"), 1)
		time.Sleep(48 * time.Hour)
		m.expect("p1 after two days", m.count("p1", "/own"), 3)
		m.expect("p2 after two days", m.count("p2", "/own"), 3)
		if st := m.state(); len(st.Results) != 2 || st.Problem != "" || time.Until(st.Next) > 6*time.Hour || st.Next.Before(time.Now()) {
			t.Errorf("state %+v", st)
		}
		for _, r := range m.state().Results {
			if len(r.Kept) != 3 || r.Kept[0].String() != r.Backup {
				t.Errorf("%s has on record %+v; want three, and %s first", r.Peer, r.Kept, r.Backup)
			}
		}
	})
}

func TestPeersThatShareADirectoryMakeOneBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, table := newMesh(t), newRoles("p2")
		for _, peer := range []string{"p1", "p2", "p3"} {
			defer m.start(peer, table)()
		}
		m.schedule("/shared", "0 3 * * *", 30)
		time.Sleep(10 * time.Minute)
		m.expect("at first", m.count("p1", "/shared"), 1)
		time.Sleep(5 * 24 * time.Hour)
		m.expect("after five nights", m.count("p1", "/shared"), 6)
		m.expect("places", len(m.state().Results), 3)
	})
}

func TestTheDeathOfItsMakerDoesNotEndTheSchedule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, table := newMesh(t), newRoles("p1")
		stop := m.start("p1", table)
		defer m.start("p2", table)()
		m.schedule("s3://bucket", "@every 6h", 9)
		time.Sleep(7 * time.Hour)
		m.expect("with both", m.count("", "s3"), 2)
		stop()
		time.Sleep(3 * time.Hour)
		table.assign("p2", 2)
		time.Sleep(time.Hour)
		m.expect("before the next is due", m.count("", "s3"), 2)
		time.Sleep(2 * time.Hour)
		m.expect("made by the other", m.count("", "s3"), 3)
		if st := m.state(); len(st.Results) != 1 || st.Results[0].Peer != "p2" {
			t.Errorf("results %+v", st.Results)
		}
	})
}

func TestTwoLeadersMakeTwoWholeBackups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, stale, now := newMesh(t), newRoles("p1"), newRoles("p2")
		now.assign("p2", 2)
		m.store.SetEpoch(role.Controllers, 2)
		defer m.start("p1", stale)()
		defer m.start("p2", now)()
		m.schedule("s3://bucket", "@every 6h", 2)
		time.Sleep(30 * time.Second)
		m.expect("of both", m.count("", "s3"), 2)
		if st := m.state(); len(st.Results) != 1 || st.Results[0].Peer != "p2" {
			t.Errorf("results %+v, want that of the one who holds the role", st.Results)
		}
		stale.assign("p2", 2)
		time.Sleep(20 * time.Hour)
		m.expect("afterwards", m.count("", "s3"), 2)
	})
}

func TestAFailingBackupIsSeenAndDeletesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, table := newMesh(t), newRoles("p1")
		defer m.start("p1", table)()
		m.schedule("s3://bucket", "@every 1h", 1)
		time.Sleep(time.Minute)
		m.expect("before", m.count("", "s3"), 1)
		good := m.state().Results[0]
		m.full.Store(true)
		time.Sleep(3 * time.Hour)
		m.expect("while it fails", m.count("", "s3"), 1)
		st := m.state()
		if r := st.Results[0]; r.Backup != good.Backup || !strings.Contains(r.Error, "no space left") || time.Since(r.Since) < time.Hour {
			t.Errorf("result %+v", r)
		}
		if !strings.HasPrefix(st.Problem, "p1: ") {
			t.Errorf("problem %q", st.Problem)
		}
		m.full.Store(false)
		time.Sleep(time.Hour)
		m.expect("later", m.count("", "s3"), 1)
		if st := m.state(); st.Problem != "" || st.Results[0].Backup == good.Backup {
			t.Errorf("afterwards %+v", st)
		}
	})
}

func TestNobodyMakingBackupsIsAProblem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, table := newMesh(t), newRoles("p1")
		stop := m.start("p1", table)
		m.schedule("s3://bucket", "@every 1h", 1)
		time.Sleep(time.Minute)
		stop()
		time.Sleep(time.Hour)
		if st := m.state(); st.Problem != "" {
			t.Errorf("too early: %q", st.Problem)
		}
		time.Sleep(time.Hour)
		if st := m.state(); !strings.HasPrefix(st.Problem, "no backup since ") {
			t.Errorf("problem %q", st.Problem)
		}
	})
}

func TestAFirstBackupThatNeverComesIsAProblem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMesh(t)
		m.schedule("/own", "@every 6h", 3)
		time.Sleep(10 * time.Minute)
		if st := m.state(); st.Problem != "" {
			t.Errorf("too early: %q", st.Problem)
		}
		time.Sleep(time.Hour)
		if st := m.state(); !strings.HasPrefix(st.Problem, "no backup since ") {
			t.Errorf("problem %q", st.Problem)
		}
	})
}

func TestWithoutAScheduleNothingIsMade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, table := newMesh(t), newRoles("p1")
		defer m.start("p1", table)()
		m.schedule("/own", "@every 1h", 9)
		time.Sleep(time.Minute)
		if err := m.server.Set(t.Context(), nil); err != nil {
			t.Fatal(err)
		}
		before := m.store.Local().Revision()
		time.Sleep(24 * time.Hour)
		m.expect("backups", m.count("p1", "/own"), 1)
		if st := m.state(); st.Schedule != nil || m.store.Local().Revision() != before {
			t.Errorf("state %+v, revision %d after %d", st, m.store.Local().Revision(), before)
		}
	})
}
