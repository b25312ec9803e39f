//go:build linux

package vm

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"
)

// savedImage is an entry of manifest.json in what `docker save` writes.
type savedImage struct {
	Config   string
	RepoTags []string
	Layers   []string
}

// PickImages returns a tar file with some images of the one at from, which is in the form of `docker save`.
// They are named without registry and tag. Their layers are not compressed: in the guest that would
// take minutes to undo.
func PickImages(from string, images ...string) (File, error) {
	files, err := readArchive(from)
	var out strings.Builder
	if err == nil {
		err = writeImages(&out, files, images)
	}
	if err != nil {
		return File{}, fmt.Errorf("take images of %s: %w", from, err)
	}
	return File{Text: out.String()}, nil
}

// readArchive returns the files in a tar file by their names.
func readArchive(name string) (map[string][]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	files := map[string][]byte{}
	for r := tar.NewReader(f); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return files, nil
		}
		if err == nil {
			files[h.Name], err = io.ReadAll(r)
		}
		if err != nil {
			return nil, err
		}
	}
}

func writeImages(w io.Writer, files map[string][]byte, wanted []string) error {
	const manifest = "manifest.json"
	var images []savedImage
	err := json.Unmarshal(files[manifest], &images)
	if err != nil {
		return fmt.Errorf("decode %s: %w", manifest, err)
	}
	images = slices.DeleteFunc(images, func(i savedImage) bool {
		name, _, _ := strings.Cut(path.Base(i.RepoTags[0]), ":")
		return !slices.Contains(wanted, name)
	})
	if files[manifest], err = json.Marshal(images); err != nil {
		return fmt.Errorf("encode %s: %w", manifest, err)
	}
	names := []string{manifest}
	for _, i := range images {
		names = append(append(names, i.Config), i.Layers...)
	}
	slices.Sort(names)
	out := tar.NewWriter(w)
	for _, name := range slices.Compact(names) {
		data := files[name]
		if z, notPacked := gzip.NewReader(bytes.NewReader(data)); notPacked == nil {
			if data, err = io.ReadAll(z); err != nil {
				return fmt.Errorf("unpack %s: %w", name, err)
			}
		}
		if err := out.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(len(data))}); err != nil {
			return err
		}
		if _, err := out.Write(data); err != nil {
			return err
		}
	}
	return out.Close()
}
