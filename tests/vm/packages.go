//go:build linux

package vm

import (
	"context"
	"debug/elf"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// FetchPackages downloads packages of Debian and unpacks them into dir, unless that has been
// done. Nothing of them is installed. It returns the root of their files.
func FetchPackages(ctx context.Context, dir string, names ...string) (string, error) {
	root := filepath.Join(dir, "root")
	if _, err := os.Stat(root); err == nil {
		return root, nil
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", fmt.Errorf("make directory of packages: %w", err)
	}
	if err := runCommand(ctx, dir, "apt-get", append([]string{"download"}, names...)...); err != nil {
		return "", err
	}
	files, err := filepath.Glob(filepath.Join(dir, "*.deb"))
	if err != nil {
		return "", fmt.Errorf("list downloaded packages: %w", err)
	}
	part := root + ".part"
	for _, f := range files {
		if err := runCommand(ctx, dir, "dpkg-deb", "-x", f, part); err != nil {
			return "", err
		}
	}
	if err := os.Rename(part, root); err != nil {
		return "", fmt.Errorf("unpack packages: %w", err)
	}
	return root, nil
}

// Program adds a program to /bin with the libraries that it needs. It is looked for below
// the roots in turn.
func (t *Tree) Program(name string, roots ...string) {
	path, err := findFile(name, roots, "usr/sbin", "usr/bin", "sbin", "bin")
	if err != nil {
		t.keepError(err)
		return
	}
	t.File("bin/"+name, path)
	t.addLibraries(path, roots)
}

func (t *Tree) addLibraries(path string, roots []string) {
	f, err := elf.Open(path)
	if err != nil {
		t.keepError(fmt.Errorf("read program %s: %w", path, err))
		return
	}
	defer f.Close()
	names, err := f.ImportedLibraries()
	if err != nil {
		t.keepError(fmt.Errorf("read libraries of %s: %w", path, err))
		return
	}
	for _, name := range names {
		if slices.Contains(t.libraries, name) {
			continue
		}
		t.libraries = append(t.libraries, name)
		lib, err := findFile(name, roots, "lib/x86_64-linux-gnu", "usr/lib/x86_64-linux-gnu")
		if err != nil {
			t.keepError(fmt.Errorf("find library of %s: %w", path, err))
			continue
		}
		t.File("lib/x86_64-linux-gnu/"+name, lib)
		if name == loader {
			t.Link("lib64/"+loader, "/lib/x86_64-linux-gnu/"+loader) // where programs name it
		}
		t.addLibraries(lib, roots)
	}
}

// loader is the dynamic loader, which libc itself needs.
const loader = "ld-linux-x86-64.so.2"

func findFile(name string, roots []string, dirs ...string) (string, error) {
	for _, root := range roots {
		for _, dir := range dirs {
			path := filepath.Join(root, dir, name)
			if info, err := os.Stat(path); err == nil && !info.IsDir() {
				return path, nil
			}
		}
	}
	return "", fmt.Errorf("find %s: %w", name, fs.ErrNotExist)
}
