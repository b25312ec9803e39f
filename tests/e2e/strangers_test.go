package e2e_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// strangersVerb is the first argument by which this test's binary is started
// on a peer, to be a thousand clients that nobody knows.
const strangersVerb = "strangers"

// stranger opens a connection to a peer and leaves it as it is.
type stranger func(ctx context.Context, peer string) (net.Conn, error)

func dial(ctx context.Context, peer, port string) (net.Conn, error) {
	return (&net.Dialer{Timeout: 5 * time.Second}).DialContext(ctx, "tcp", net.JoinHostPort(peer, port))
}

// silent says nothing.
func silent(port string) stranger {
	return func(ctx context.Context, peer string) (net.Conn, error) { return dial(ctx, peer, port) }
}

// deaf hears nothing.
type deaf struct {
	net.Conn
	ctx context.Context //nolint:containedctx // a Read has none
}

func (d deaf) Read([]byte) (int, error) {
	<-d.ctx.Done()
	return 0, io.EOF
}

// halfOpen begins a TLS handshake.
func halfOpen(port string) stranger {
	return func(ctx context.Context, peer string) (net.Conn, error) {
		c, err := dial(ctx, peer, port)
		if err == nil {
			go func() { _ = tls.Client(deaf{c, ctx}, &tls.Config{InsecureSkipVerify: true}).Handshake() }()
		}
		return c, err
	}
}

// unfinished sends a request whose body never comes.
func unfinished(port, path string) stranger {
	return func(ctx context.Context, peer string) (net.Conn, error) {
		c, err := dial(ctx, peer, port)
		if err != nil {
			return nil, err
		}
		t := tls.Client(c, &tls.Config{InsecureSkipVerify: true})
		_, err = fmt.Fprintf(t, "POST %s HTTP/1.1\r\nHost: %s\r\nContent-Type: application/json\r\nContent-Length: 60000\r\n\r\n{", path, peer)
		return t, err
	}
}

// beStrangers keeps so many connections of each kind open until ctx ends: who
// is hung up on comes again. It says when all have been there.
func beStrangers(ctx context.Context, peer string, say func()) {
	kinds := map[int]stranger{
		0: silent("6443"), 1: halfOpen("6443"), 2: unfinished("6443", "/mesh/v1/join"), 3: unfinished("6443", "/api/v1/namespaces/default/pods"),
		4: silent("6444"), 5: halfOpen("6444"), 6: halfOpen("10250"), 7: unfinished("10250", "/exec/a/b/c"),
	}
	const all = 1000
	there := make(chan struct{}, all)
	for i := range all {
		go func() {
			for first := true; ctx.Err() == nil; first = false {
				c, err := kinds[i%len(kinds)](ctx, peer)
				if first {
					there <- struct{}{}
				}
				if err == nil {
					_, _ = io.Copy(io.Discard, c) // until it is closed
					_ = c.Close()
				}
				select {
				case <-ctx.Done():
				case <-time.After(5 * time.Second):
				}
			}
		}()
	}
	for range all {
		<-there
	}
	say()
	<-ctx.Done()
}

// daemonMemory returns the memory of a peer's daemon in bytes.
func daemonMemory(t *testing.T, peer string) int64 {
	t.Helper()
	all, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range all {
		line, err := os.ReadFile(path)
		if err != nil || !strings.Contains(string(line), "\x00daemon\x00") || !strings.Contains(string(line), filepath.Join(lab.dir, peer)+"\x00") {
			continue
		}
		status, err := os.ReadFile(filepath.Join(filepath.Dir(path), "status"))
		if err != nil {
			t.Fatal(err)
		}
		_, rest, _ := strings.Cut(string(status), "RssAnon:")
		kib, err := strconv.ParseInt(strings.Fields(rest)[0], 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		return kib << 10
	}
	t.Fatalf("peer %s has no daemon", peer)
	return 0
}

func TestAThousandStrangersAreNotNoticed(t *testing.T) {
	healthy(t)
	eventually(t, "the roles are spread, which an earlier test's faults have undone", 2*time.Minute, func() error {
		m, err := meshStatus(t.Context(), client(t, "p3"))
		if err == nil && m.Leaders.Scheduler == m.Leaders.Controllers {
			err = fmt.Errorf("leaders are %v", m.Leaders)
		}
		return err
	})
	leaders := func() string {
		m, err := meshStatus(t.Context(), client(t, "p3"))
		if err != nil {
			t.Fatal(err)
		}
		if err := wellOff(m, "p1"); err != nil {
			t.Fatal(err)
		}
		return fmt.Sprint(m.Leaders)
	}
	was, before := leaders(), daemonMemory(t, "p1")

	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := command("lab", "exec", "p2", "--", exe, strangersVerb, ofLab(t, "p1").Address)
	cmd.Stdout = nil
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = in.Close() // it ends with its input
		_ = cmd.Wait()
	}()
	if _, err := io.ReadFull(out, make([]byte, len("there"))); err != nil {
		t.Fatalf("the strangers did not come: %v", err)
	}
	c, peak := client(t, "p1"), int64(0)
	for range 100 {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		_, err := c.CoreV1().Namespaces().Get(ctx, "default", metav1.GetOptions{})
		cancel()
		if err != nil {
			t.Errorf("the API of the peer they are at: %v", err)
		}
		peak = max(peak, daemonMemory(t, "p1"))
		if now := leaders(); now != was {
			t.Fatalf("leaders were %s, are %s", was, now)
		}
		time.Sleep(100 * time.Millisecond)
	}
	t.Logf("the daemon's memory grew from %d to at most %d MiB", before>>20, peak>>20)
	if peak-before > 100<<20 {
		t.Errorf("strangers cost %d MiB", (peak-before)>>20)
	}
}
