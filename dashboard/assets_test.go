package dashboard_test

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// listFiles returns the paths of the files below root in tree.
func listFiles(t *testing.T, tree fs.FS, root string) (paths []string) {
	t.Helper()
	err := fs.WalkDir(tree, root, func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			paths = append(paths, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return paths
}

func readFile(t *testing.T, path string) []byte {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return content
}

func TestAssetsAreBuiltFromTheSources(t *testing.T) {
	paths := append(listFiles(t, os.DirFS("web"), "src"), "build.js", "package-lock.json")
	slices.Sort(paths)
	h := sha256.New()
	for _, path := range paths {
		_, _ = fmt.Fprintf(h, "%s\x00%s\x00", path, readFile(t, "web/"+path))
	}
	if got, want := string(readFile(t, "assets/sources.sha256")), fmt.Sprintf("%x\n", h.Sum(nil)); got != want {
		t.Error("dashboard/web has changed since the assets were built: make dashboard")
	}
	if strings.Contains(string(readFile(t, "web/package-lock.json")), `"resolved"`) {
		t.Error("the lock file names a registry")
	}
}

func TestAssetsAreUnder400KiBCompressed(t *testing.T) {
	size := len(readFile(t, "page.html"))
	for _, path := range listFiles(t, os.DirFS("."), "assets") {
		size += len(readFile(t, path))
	}
	if size > 400<<10 {
		t.Errorf("got %d KiB", size>>10)
	}
}

func TestPageAllowsOnlyWhatHasItsNonce(t *testing.T) {
	b := newPeer().newBrowser("")
	first, second := b.send(t, "GET /ui/", ""), b.send(t, "GET /ui/", "")
	policy := first.header.Get("Content-Security-Policy")
	nonce := regexp.MustCompile(`script-src 'nonce-(\w{26})' 'strict-dynamic';`).FindStringSubmatch(policy)
	if nonce == nil || !strings.HasPrefix(policy, "default-src 'none';") || strings.Contains(policy, "unsafe") {
		t.Fatalf("got policy %q", policy)
	}
	if !strings.Contains(first.body, `nonce="`+nonce[1]+`"`) || strings.Contains(second.body, nonce[1]) {
		t.Errorf("the nonce %s is not in its page, or in the next one too", nonce[1])
	}
	for _, name := range regexp.MustCompile(`(?:src|href)="(.*?)"`).FindAllStringSubmatch(first.body, -1) {
		zipped, plain := b.send(t, "GET /ui/"+name[1], "", "Accept-Encoding: gzip"), b.send(t, "GET /ui/"+name[1], "", "Accept-Encoding: identity")
		if zipped.code != http.StatusOK || zipped.header.Get("Content-Encoding") != "gzip" || len(plain.body) <= len(zipped.body) {
			t.Errorf("%s: got %d, %d bytes compressed and %d plain", name[1], zipped.code, len(zipped.body), len(plain.body))
		}
		if got := b.send(t, "GET /ui/"+name[1], "", "If-None-Match: "+zipped.header.Get("Etag")).code; got != http.StatusNotModified {
			t.Errorf("%s, which the browser has: got %d", name[1], got)
		}
	}
}
