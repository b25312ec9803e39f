package cli

import (
	"bytes"
	"compress/gzip"
	"context"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/rest"
)

func TestATokenIsFoundInWhatWasPasted(t *testing.T) {
	join := "skein1w.abcdef.0123456789abcdef." + strings.Repeat("e", 64)
	link := "skein-link-1." + strings.Repeat("a-_Z", 40)
	for text, want := range map[string]string{
		"\ufeff" + join + "\r\n": join,
		`"` + join + `"`:         join,
		"skein join skein1.example.com --token=" + join + " --detach": join,
		"# was " + link + "\nThe token is " + join + ".":              join,
		"'" + link + "'":    link,
		" skein1.cut.off\n": "skein1.cut.off",
		join + "\n" + link:  "",
	} {
		if got, err := (&joinToken{file: "-"}).readToken(strings.NewReader(text)); got != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %q, %v; want %q", text, got, err, want)
		}
	}
}

func TestABackupKeyIsReadAsItWasPasted(t *testing.T) {
	id, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	key := snapshotKey{file: filepath.Join(t.TempDir(), "key")}
	if err := os.WriteFile(key.file, []byte("\ufeff  # public key\r\n \r\n    "+id.String()+" \r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if ids, err := key.readIdentities(); err != nil || len(ids) != 1 {
		t.Errorf("got %d keys, %v", len(ids), err)
	}
}

func TestImageArchivesAreUnpacked(t *testing.T) {
	pack := func(open func(io.Writer) io.WriteCloser) string {
		var b bytes.Buffer
		w := open(&b)
		_, _ = io.WriteString(w, "tar")
		_ = w.Close()
		return b.String()
	}
	const byXZ = "\xfd\x37\x7a\x58\x5a\x00\x00\x04\xe6\xd6\xb4\x46\x02\x00\x21\x01\x16\x00\x00\x00\x74\x2f\xe5\xa3\x01\x00\x02\x74\x61\x72" +
		"\x00\x00\x4b\x67\xbb\x31\xe4\x40\x7d\x09\x00\x01\x1b\x03\x0b\x2f\xb9\x10\x1f\xb6\xf3\x7d\x01\x00\x00\x00\x00\x04\x59\x5a"
	gzipped := pack(func(w io.Writer) io.WriteCloser { return gzip.NewWriter(w) })
	for archive, want := range map[string]string{
		"tar":   "tar\n",
		gzipped: "tar\n",
		pack(func(w io.Writer) io.WriteCloser { z, _ := zstd.NewWriter(w); return z }): "tar\n",
		gzipped[:len(gzipped)-9]: "truncated or corrupt",
		byXZ:                     "tar\n",
		byXZ[:len(byXZ)-9]:       "truncated or corrupt",
	} {
		var out strings.Builder
		c := Config{Streams: genericiooptions.IOStreams{In: strings.NewReader(archive), Out: &out, ErrOut: &out}}
		if err := c.importFiles(t.Context(), []string{"-"}, func(_ context.Context, r io.Reader) ([]string, error) {
			plain, err := io.ReadAll(r)
			return []string{string(plain)}, err
		}); err != nil {
			out.WriteString(err.Error())
		}
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q: got %q, want %q", archive, &out, want)
		}
	}
}

func TestAWaitShowsProgressAndEndsOnlyWhenItStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		c, begin := Config{Streams: genericiooptions.IOStreams{ErrOut: &out}}, time.Now()
		err := c.showProgress(t.Context(), "send", func(ctx context.Context, moved io.Writer) error {
			for range 60 {
				_, _ = moved.Write(make([]byte, 1000))
				time.Sleep(time.Minute + time.Millisecond)
			}
			<-ctx.Done()
			return ctx.Err()
		})
		if took := time.Since(begin); err == nil || !strings.Contains(err.Error(), "send: nothing has happened for 5m") || took < time.Hour+stallWithin-time.Minute {
			t.Errorf("after %v: %v", took, err)
		}
		if !strings.Contains(out.String(), "send: 60kB so far\nsend: waiting for 10s\n") {
			t.Errorf("it printed %.200s", &out)
		}
	})
}

func TestARequestThatIsNeverAnsweredShowsThatAndEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		cfg := Config{Streams: genericiooptions.IOStreams{ErrOut: &out}}.addWaits(&rest.Config{}, "undo")
		client := http.Client{Transport: cfg.WrapTransport(roundTripper(func(r *http.Request) (*http.Response, error) {
			<-r.Context().Done()
			return nil, r.Context().Err()
		}))}
		resp, err := client.Get("http://127.0.0.1:9/api")
		if err == nil {
			_ = resp.Body.Close()
		}
		if err == nil || !strings.Contains(err.Error(), "nothing has happened for 5m") || !strings.HasPrefix(out.String(), "undo: waiting for 10s\n") {
			t.Errorf("got %v after %.100q", err, &out)
		}
	})
}
