package upgrade_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/upgrade"
)

// recordingTester notes what it is told to try.
type recordingTester struct{ next, previous string }

func (r *recordingTester) Try(_ context.Context, next, previous string, _ time.Duration) error {
	r.next, r.previous = next, previous
	return nil
}

func (r *recordingTester) LastTrial(context.Context) (bool, string, error) {
	return r.next != "", "", nil
}

// servePrograms runs the server of a peer whose program is at path, and returns it with where
// other peers reach it.
func servePrograms(t *testing.T, name, path string, tester upgrade.Tester, addresses map[string]string) *upgrade.Server {
	t.Helper()
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addresses[name] = l.Addr().String()
	s := upgrade.NewServer(upgrade.ServerConfig{
		Self: member.Name(name), Installation: upgrade.NewInstallation(path, upgrade.Output{Version: "v1", Platform: "linux/amd64"}),
		Tester: tester, UsedLevel: func() uint32 { return 1 }, Listener: l,
		Dial: func(ctx context.Context, peer string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "tcp", addresses[peer])
		},
		User: func(*http.Request) string { return "admin" }, Log: slog.New(slog.DiscardHandler),
	})
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return s
}

// askServer sends a request to the API of a server and returns its reply.
func askServer(t *testing.T, s *upgrade.Server, method string, query url.Values, body io.Reader) (code int, reply string) {
	t.Helper()
	w := httptest.NewRecorder()
	s.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), method, upgrade.Path+"?"+query.Encode(), body))
	return w.Code, w.Body.String()
}

func TestAProgramIsSentThroughAnyPeerAndTriedWhereItWasReceived(t *testing.T) {
	dir := t.TempDir()
	at := filepath.Join(dir, "skein")
	if err := os.WriteFile(at, []byte("an operator has put it there"), 0o755); err != nil {
		t.Fatal(err)
	}
	addresses, tester := map[string]string{}, &recordingTester{}
	near := servePrograms(t, "near", filepath.Join(dir, "near"), &recordingTester{}, addresses)
	servePrograms(t, "far", at, tester, addresses)

	content, err := os.ReadFile("/proc/self/exe")
	if err != nil {
		t.Fatal(err)
	}
	hash := sha256.Sum256(content)
	sum := hex.EncodeToString(hash[:])
	query := url.Values{"peer": {"far"}, "sha256": {sum}, "within": {"1m"}}
	if code, reply := askServer(t, near, http.MethodPost, query, http.NoBody); code != http.StatusConflict || !strings.Contains(reply, "was not received") {
		t.Errorf("a program that is not there is tried: %d %s", code, reply)
	}
	if code, reply := askServer(t, near, http.MethodPut, query, bytes.NewReader(content[1:])); code != http.StatusConflict || !strings.Contains(reply, "corrupted in transit") {
		t.Errorf("a damaged program is taken: %d %s", code, reply)
	}
	if left, _ := filepath.Glob(filepath.Join(dir, "*next*")); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
	code, reply := askServer(t, near, http.MethodPut, query, bytes.NewReader(content))
	var b upgrade.Build
	if err := json.Unmarshal([]byte(reply), &b); err != nil || code != http.StatusOK || b.Version != "v2" || b.SHA256 != sum {
		t.Fatalf("sent: %d %s", code, reply)
	}
	if code, reply := askServer(t, near, http.MethodPost, query, http.NoBody); code != http.StatusOK {
		t.Fatalf("tried: %d %s", code, reply)
	}
	if tester.next != at+".next" || tester.previous != at+".previous" {
		t.Errorf("tried %s, keeping the one before at %s", tester.next, tester.previous)
	}
	// After a power cut the machine starts what has worked.
	if got, err := os.ReadFile(at); err != nil || !bytes.Equal(got, content) {
		t.Errorf("at boot the machine would start %.40q, %v", got, err)
	}
	code, reply = askServer(t, near, http.MethodGet, url.Values{"peer": {"far"}}, http.NoBody)
	var st upgrade.State
	if err := json.Unmarshal([]byte(reply), &st); err != nil || code != http.StatusOK {
		t.Fatalf("state: %d %s", code, reply)
	}
	if st.Path != at || st.Running.Version != "v1" || st.Running.SHA256 != sum || st.Next == nil || st.Previous != nil || !st.Trying || st.FreeBytes == 0 {
		t.Errorf("state: %+v", st)
	}
	if code, reply := askServer(t, near, http.MethodGet, url.Values{"peer": {"nobody"}}, http.NoBody); code != http.StatusBadGateway {
		t.Errorf("a peer that does not answer: %d %s", code, reply)
	}
}

func TestWhoSendsAProgramAndStopsHalfWayHoldsUpNobody(t *testing.T) {
	dir := t.TempDir()
	at := filepath.Join(dir, "skein")
	cutOff, written := filepath.Join(dir, ".skein.next.123"), filepath.Join(dir, ".skein.next.456")
	for _, path := range []string{cutOff, written} {
		if err := os.WriteFile(path, []byte("half a program"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Chtimes(cutOff, time.Time{}, time.Now().Add(-time.Hour)); err != nil {
		t.Fatal(err)
	}
	addresses := map[string]string{}
	near := servePrograms(t, "near", filepath.Join(dir, "near"), &recordingTester{}, addresses)
	servePrograms(t, "far", at, &recordingTester{}, addresses)

	silent, half := io.Pipe()
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		askServer(t, near, http.MethodPut, url.Values{"peer": {"far"}, "sha256": {"none"}}, silent)
	}()
	t.Cleanup(func() { _ = half.Close(); <-sent })
	if _, err := half.Write(make([]byte, 1<<20)); err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile("/proc/self/exe")
	if err != nil {
		t.Fatal(err)
	}
	hash := sha256.Sum256(content)
	answered := make(chan string, 1)
	go func() {
		_, state := askServer(t, near, http.MethodGet, url.Values{"peer": {"far"}}, http.NoBody)
		_, received := askServer(t, near, http.MethodPut, url.Values{"peer": {"far"}, "sha256": {hex.EncodeToString(hash[:])}}, bytes.NewReader(content))
		answered <- state + received
	}()
	select {
	case got := <-answered:
		if !strings.Contains(got, at) || !strings.Contains(got, `"version":"v2"`) {
			t.Errorf("got %s", got)
		}
	case <-time.After(time.Minute):
		t.Fatal("a peer does not say which program it has while somebody sends it one")
	}
	if _, err := os.Stat(cutOff); !os.IsNotExist(err) {
		t.Errorf("what a transfer has left that was cut off stays for ever: %v", err)
	}
	if _, err := os.Stat(written); err != nil {
		t.Errorf("a transfer that goes on was removed: %v", err)
	}
}
