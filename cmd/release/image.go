package main

import (
	"archive/tar"
	"bytes"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

const authorities = "etc/ssl/certs/ca-certificates.crt"

// writeImage writes an image of the program and this machine's public authorities, as a tar of an OCI layout.
func writeImage(arch, version, program, out string) error {
	img, err := makeImage(arch, program)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "skein-image-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	index, err := layout.Write(dir, empty.Index)
	if err != nil {
		return err
	}
	tag := strings.ReplaceAll(version, "+", "-")
	names := map[string]string{"org.opencontainers.image.ref.name": tag, "io.containerd.image.name": "skein.dev/skein:" + tag}
	if err := index.AppendImage(img, layout.WithAnnotations(names), layout.WithPlatform(v1.Platform{OS: "linux", Architecture: arch})); err != nil {
		return err
	}
	blobs, err := filepath.Glob(filepath.Join(dir, "blobs", "*", "*"))
	if err != nil {
		return err
	}
	files := map[string]string{}
	for _, path := range append(blobs, filepath.Join(dir, "index.json"), filepath.Join(dir, "oci-layout")) {
		files[strings.TrimPrefix(path, dir+"/")] = path
	}
	archive, err := makeTar(files)
	if err != nil {
		return err
	}
	return os.WriteFile(out, archive, 0o644)
}

func makeImage(arch, program string) (v1.Image, error) {
	files, err := makeTar(map[string]string{"usr/bin/skein": program, authorities: "/" + authorities})
	if err != nil {
		return nil, err
	}
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(files)), nil },
		tarball.WithMediaType(types.OCILayer), tarball.WithCompressedCaching)
	if err != nil {
		return nil, err
	}
	img, err := mutate.ConfigFile(mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON), &v1.ConfigFile{
		OS: "linux", Architecture: arch, RootFS: v1.RootFS{Type: "layers"},
		Config: v1.Config{Entrypoint: []string{"/usr/bin/skein"}, Env: []string{"PATH=/usr/bin"}},
	})
	if err != nil {
		return nil, err
	}
	return mutate.AppendLayers(img, layer)
}

// makeTar returns a tar of files, which are given by their names in it: sorted, root's, and without times.
func makeTar(files map[string]string) ([]byte, error) {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		data, err := os.ReadFile(files[name])
		if err != nil {
			return nil, err
		}
		h := &tar.Header{Name: name, Mode: 0o644, Size: int64(len(data))}
		if strings.HasPrefix(name, "usr/bin/") {
			h.Mode = 0o755
		}
		if err := w.WriteHeader(h); err != nil {
			return nil, err
		}
		if _, err := w.Write(data); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return archive.Bytes(), err
}
