//go:build linux && vm

package vm_test

import (
	"archive/tar"
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"os"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"skein.dev/skein/tests/vm"
)

func readFile(t *testing.T, path string) []byte {
	t.Helper()
	b, err := os.ReadFile(path)
	must(t, err)
	return b
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newImage returns an image with one layer of executable files.
func newImage(t *testing.T, arch string, files map[string][]byte, command ...string) v1.Image {
	t.Helper()
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for path, data := range files {
		must(t, w.WriteHeader(&tar.Header{Name: path, Mode: 0o755, Size: int64(len(data))}))
		_, err := w.Write(data)
		must(t, err)
	}
	must(t, w.Close())
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(archive.Bytes())), nil })
	must(t, err)
	image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: "linux", Architecture: arch, Config: v1.Config{Cmd: command}, RootFS: v1.RootFS{Type: "layers"}})
	must(t, err)
	image, err = mutate.AppendLayers(image, layer)
	must(t, err)
	return image
}

// newSelfCheckingImage returns an image like no other, whose container goes on running only if its files are whole.
func newSelfCheckingImage(t *testing.T) v1.Image {
	t.Helper()
	data := make([]byte, 2<<20)
	_, _ = rand.Read(data)
	files := map[string][]byte{"busybox": readFile(t, vm.Shell(t, "command -v busybox")), "data": data}
	return newImage(t, "amd64", files, "/busybox", "sh", "-ec", fmt.Sprintf("echo '%x  /data' | /busybox sha256sum -c; exec /busybox sleep infinity", sha256.Sum256(data)))
}

func saveImage(t *testing.T, ref string, image v1.Image) vm.File {
	t.Helper()
	tag, err := name.NewTag(ref)
	must(t, err)
	var b bytes.Buffer
	must(t, tarball.Write(tag, image, &b))
	return vm.File{Text: b.String()}
}

// newRegistry returns a registry that has a self-checking image with the tag 1 for each name.
func newRegistry(t *testing.T, names ...string) http.Handler {
	t.Helper()
	mux := http.NewServeMux()
	add := func(path, mediaType string, data []byte) {
		mux.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", mediaType)
			http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(data))
		})
	}
	digest := func(data []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(data)) }
	for _, repository := range names {
		image := newSelfCheckingImage(t)
		manifest, err := image.RawManifest()
		must(t, err)
		config, err := image.RawConfigFile()
		must(t, err)
		layers, err := image.Layers()
		must(t, err)
		packed, err := layers[0].Compressed()
		must(t, err)
		layer, err := io.ReadAll(packed)
		must(t, err)
		for _, ref := range []string{"1", digest(manifest)} {
			add("/v2/"+repository+"/manifests/"+ref, string(types.DockerManifestSchema2), manifest)
		}
		for _, blob := range [][]byte{config, layer} {
			add("/v2/"+repository+"/blobs/"+digest(blob), "application/octet-stream", blob)
		}
	}
	return mux
}

// allowPlainHTTP returns the script that has the peer pull from a registry without TLS.
func allowPlainHTTP(host string) string {
	return fmt.Sprintf(`mkdir -p /var/lib/skein/registry/%[1]s; echo 'server = "http://%[1]s"' >/var/lib/skein/registry/%[1]s/hosts.toml`, host)
}
