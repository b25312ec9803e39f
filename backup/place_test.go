package backup_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"skein.dev/skein/backup"
)

// startStore runs an S3-compatible store with the bucket "backups" until the test ends.
func startStore(t *testing.T) *s3mem.Backend {
	t.Helper()
	store := s3mem.New()
	if err := store.CreateBucket("backups"); err != nil {
		t.Fatal(err)
	}
	s := httptest.NewServer(requireChecksums(gofakes3.New(store, gofakes3.WithLogger(gofakes3.DiscardLog())).Server()))
	t.Cleanup(s.Close)
	t.Setenv("STORE", s.URL)
	return store
}

// requireChecksums refuses data without a checksum, as Amazon does for a bucket with Object Lock
// and a default retention.
func requireChecksums(store http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPut && r.Header.Get("Content-Md5") == "" {
			_, _ = io.Copy(io.Discard, r.Body)
			http.Error(w, "<Error><Code>InvalidRequest</Code><Message>Content-MD5 is required</Message></Error>", http.StatusBadRequest)
			return
		}
		store.ServeHTTP(w, r)
	})
}

func openPlace(t *testing.T, target backup.Target) backup.Place {
	t.Helper()
	p, err := target.Open()
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// testPlaces runs a test on a directory and on a bucket. Both hold a foreign file.
func testPlaces(t *testing.T, test func(t *testing.T, p backup.Place)) {
	t.Helper()
	t.Run("directory", func(t *testing.T) {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "notes"), []byte("x"), 0o600); err != nil {
			t.Fatal(err)
		}
		test(t, openPlace(t, backup.Target{Location: dir}))
	})
	t.Run("bucket", func(t *testing.T) {
		store := startStore(t)
		if _, err := store.PutObject("backups", "mesh/notes", nil, strings.NewReader("x"), 1, nil); err != nil {
			t.Fatal(err)
		}
		test(t, openPlace(t, backup.Target{Location: "s3://backups/mesh/", Endpoint: os.Getenv("STORE"), AccessKey: "a", SecretKey: "b"}))
	})
}

func name(peer string, revision int64, created time.Time) backup.Name {
	return backup.Name{Cluster: "1a2b3c4d", Incarnation: "5e6f7a8b", Created: created.UTC().Truncate(time.Second), Revision: revision, Peer: peer}
}

func writeText(text string) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := io.WriteString(w, text)
		return err
	}
}

func listNames(t *testing.T, p backup.Place) (names []string) {
	t.Helper()
	all, err := p.List(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	backup.SortNewestFirst(all)
	for _, k := range all {
		names = append(names, k.String())
	}
	return names
}

func TestABackupIsWrittenListedReadAndRemoved(t *testing.T) {
	testPlaces(t, func(t *testing.T, p backup.Place) {
		t.Helper()
		n := name("my-peer.example", 7, time.Now())
		size, err := backup.Keep(t.Context(), p, n.String(), writeText("all there is"))
		if err != nil || size != 12 {
			t.Fatalf("size %d, %v", size, err)
		}
		all, err := p.List(t.Context())
		if err != nil || len(all) != 1 || all[0] != (backup.Kept{Name: n, Size: 12}) {
			t.Fatalf("listed %+v, %v; want %+v alone", all, err, n)
		}
		r, err := p.Open(t.Context(), n.String())
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		if got, err := io.ReadAll(r); err != nil || string(got) != "all there is" {
			t.Errorf("read %q, %v", got, err)
		}
		for range 2 { // another peer may have removed it
			if err := p.Remove(t.Context(), n.String()); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := p.Open(t.Context(), n.String()); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("open what is removed: %v", err)
		}
	})
}

func TestABackupThatFailsHalfwayIsNotThere(t *testing.T) {
	testPlaces(t, func(t *testing.T, p backup.Place) {
		t.Helper()
		for _, failure := range []error{errors.New("the store of the mesh is closed"), io.ErrUnexpectedEOF, io.EOF} {
			_, err := backup.Keep(t.Context(), p, name("p1", 1, time.Now()).String(), func(w io.Writer) error {
				return errors.Join(writeText("half")(w), failure)
			})
			if !errors.Is(err, failure) {
				t.Errorf("got %v, want %v", err, failure)
			}
		}
		ctx, cancel := context.WithCancel(t.Context())
		_, err := backup.Keep(ctx, p, name("p1", 2, time.Now()).String(), func(w io.Writer) error {
			cancel()
			return writeText("half")(w)
		})
		if !errors.Is(err, context.Canceled) {
			t.Errorf("got %v after the end of the context", err)
		}
		if left := listNames(t, p); len(left) > 0 {
			t.Errorf("left %v", left)
		}
	})
}

// A program that dies in the middle leaves what there is in the middle.
func TestWhatACutOffBackupLeavesIsNoBackupAndIsRemoved(t *testing.T) {
	testPlaces(t, func(t *testing.T, p backup.Place) {
		t.Helper()
		old := name("p1", 1, time.Now())
		if _, err := backup.Keep(t.Context(), p, old.String(), writeText("old")); err != nil {
			t.Fatal(err)
		}
		half := bytes.Repeat([]byte("half"), 5<<20)
		cutOff := name("p1", 2, time.Now()).String()
		err := p.Write(t.Context(), cutOff, func(w io.Writer) error {
			if _, err := w.Write(half); err != nil {
				return err
			}
			if got := listNames(t, p); len(got) != 1 || got[0] != old.String() {
				t.Errorf("in the middle there are %v", got)
			}
			var seen []string
			look := func(remove bool) func(string, time.Time) bool {
				return func(name string, begun time.Time) bool {
					if time.Since(begun).Abs() > time.Hour {
						t.Errorf("%s was begun at %v", name, begun)
					}
					seen = append(seen, name)
					return remove
				}
			}
			for _, remove := range []bool{false, true, true} {
				if err := p.RemoveParts(t.Context(), look(remove)); err != nil {
					t.Fatal(err)
				}
			}
			if strings.Join(seen, " ") != cutOff+" "+cutOff {
				t.Errorf("parts %v, want that of %s until it is removed", seen, cutOff)
			}
			return nil
		})
		if err == nil {
			t.Error("a backup is whole although its parts were removed")
		}
		if got := listNames(t, p); len(got) != 1 || got[0] != old.String() {
			t.Errorf("afterwards there are %v", got)
		}
	})
}

// damaged shows less of each backup than was written.
type damaged struct{ backup.Place }

func (d damaged) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	r, err := d.Place.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	return struct {
		io.Reader
		io.Closer
	}{io.LimitReader(r, 3), r}, nil
}

func TestABackupThatReadsOtherwiseThanWrittenIsRemoved(t *testing.T) {
	testPlaces(t, func(t *testing.T, p backup.Place) {
		t.Helper()
		_, err := backup.Keep(t.Context(), damaged{p}, name("p1", 1, time.Now()).String(), writeText("whole"))
		if err == nil || !strings.Contains(err.Error(), "wrote 5 bytes") {
			t.Errorf("got %v", err)
		}
		if left := listNames(t, p); len(left) > 0 {
			t.Errorf("left %v", left)
		}
	})
}

// hanging is a place that takes a backup and says no more.
type hanging struct{ backup.Place }

func (h hanging) Write(ctx context.Context, _ string, write func(io.Writer) error) error {
	if err := write(io.Discard); err != nil {
		return err
	}
	<-ctx.Done()
	return ctx.Err()
}

func TestAPlaceThatHangsIsGivenUp(t *testing.T) {
	p := openPlace(t, backup.Target{Location: t.TempDir()})
	synctest.Test(t, func(t *testing.T) {
		begun := time.Now()
		_, err := backup.Keep(t.Context(), hanging{p}, name("p1", 1, time.Now()).String(), func(w io.Writer) error {
			for range 3 { // it is slow, and goes on
				time.Sleep(9 * time.Minute)
				if _, err := io.WriteString(w, "part"); err != nil {
					return err
				}
			}
			return nil
		})
		if took := time.Since(begun); err == nil || !strings.Contains(err.Error(), "for 10m0s") || took != 37*time.Minute {
			t.Errorf("after %v: %v", took, err)
		}
	})
}

func TestTargetsThatCannotBeAreRefused(t *testing.T) {
	for _, target := range []backup.Target{
		{Location: "relative"},
		{Location: "/backups", Endpoint: "http://127.0.0.1"},
		{Location: "s3://bucket"}, // no credentials
		{Location: "s3:///prefix", AccessKey: "a", SecretKey: "b"},
		{Location: "s3://bucket", Endpoint: "127.0.0.1:9000", AccessKey: "a", SecretKey: "b"},
	} {
		if _, err := target.Open(); err == nil {
			t.Errorf("%+v is accepted", target)
		}
	}
	if _, err := openPlace(t, backup.Target{Location: filepath.Join(t.TempDir(), "none")}).List(t.Context()); err == nil {
		t.Error("a directory that there is not has a list")
	}
}
