package engine_test

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sys/unix"
)

// packLayout returns an OCI layout with one image, named as skopeo and buildah do it.
func packLayout(t *testing.T, ref, architecture string) io.Reader {
	t.Helper()
	img, err := random.Image(100, 1)
	must(t, err)
	cf, err := img.ConfigFile()
	must(t, err)
	cf = cf.DeepCopy()
	cf.OS, cf.Architecture = "linux", architecture
	img, err = mutate.ConfigFile(img, cf)
	must(t, err)
	dir, err := layout.Write(t.TempDir(), empty.Index)
	must(t, err)
	must(t, dir.AppendImage(img, layout.WithPlatform(v1.Platform{OS: "linux", Architecture: architecture}),
		layout.WithAnnotations(map[string]string{ocispec.AnnotationRefName: ref})))
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	must(t, w.AddFS(os.DirFS(string(dir))))
	must(t, w.Close())
	return &b
}

func TestAnImportEndsWithAFullNameOrTheCause(t *testing.T) {
	n := newNode(t)
	n.start(t)
	t.Cleanup(func() { n.stop(t, unix.SIGTERM) })
	for _, row := range []struct{ ref, architecture, want string }{
		{"app:1", runtime.GOARCH, "[docker.io/library/app:1] <nil>"},
		{"skein.dev/test/app:1", runtime.GOARCH, "[skein.dev/test/app:1] <nil>"},
		{"1.0", runtime.GOARCH, `only "1.0"`},
		{"app:2", "s390x", "is for linux/s390x, and this machine is linux/" + runtime.GOARCH},
	} {
		if got := fmt.Sprintln(n.engine.Import(t.Context(), packLayout(t, row.ref, row.architecture))); !strings.Contains(got, row.want) {
			t.Errorf("%s for %s: got %s, want %s", row.ref, row.architecture, got, row.want)
		}
	}
}
