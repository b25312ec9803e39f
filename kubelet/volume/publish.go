package volume

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// file is one file of a volume.
type file struct {
	data  []byte
	mode  os.FileMode
	owner *int64 // nil is root
}

// files are the files of a volume by their path in it.
type files map[string]file

// A volume has its files in a directory that changes with each update; the link
// dataLink points to the present one, and is replaced by a rename. Programs
// that watch their configuration depend on these names.
const (
	dataLink = "..data"
	dataTemp = "..data_tmp"
)

// checkPath refuses paths that lead out of the volume or have the names of its
// internal files.
func checkPath(p string) error {
	clean := filepath.Clean(p)
	if p == "" || filepath.IsAbs(p) || clean == ".." || strings.HasPrefix(clean, "../") || strings.HasPrefix(p, "..") {
		return fmt.Errorf("invalid path %q", p)
	}
	return nil
}

// publishFiles makes the volume at dir contain exactly the files f, with mount
// points at the paths of below (upstream: AtomicWriter).
//
//	write a new set ► link its names ► switch ..data to it ► remove old names and sets
//
// Containers see the old files until the switch and all new ones after it. The
// function may be interrupted anywhere: the next call completes the work, and
// does nothing if there is none.
func publishFiles(dir string, f files, group *int64, below []string) error {
	for p := range f {
		if err := checkPath(p); err != nil {
			return err
		}
	}
	set, have, err := readSet(dir)
	fresh := err != nil || !sameFiles(have, f, group)
	if fresh {
		if set, err = writeSet(dir, f, group); err != nil {
			return err
		}
	}
	names := planLinks(f, below)
	if err := names.makeLinks(dir); err != nil { // before the switch, so that a visible set has all its names
		return err
	}
	if fresh {
		if err := publishSet(dir, set); err != nil {
			return err
		}
	}
	if err := names.removeStaleNames(dir, ""); err != nil {
		return err
	}
	return removeOtherSets(dir, set)
}

// sameFiles reports whether the files of a set are those that writing f would
// produce.
func sameFiles(have, f files, group *int64) bool {
	return maps.EqualFunc(have, f, func(h, want file) bool {
		return bytes.Equal(h.data, want.data) && h.mode == addGroupRead(want.mode, group) && (want.owner == nil || *h.owner == *want.owner)
	})
}

// addGroupRead gives the pod's group the owner's right to read.
func addGroupRead(m os.FileMode, group *int64) os.FileMode {
	if group != nil {
		m |= 0o440
	}
	return m.Perm()
}

// writeSet writes a new set of files and returns its name. The set is not
// visible until publishSet is called.
func writeSet(dir string, f files, group *int64) (string, error) {
	set, err := os.MkdirTemp(dir, "..set_")
	if err != nil {
		return "", fmt.Errorf("create set of files: %w", err)
	}
	if err := writeFiles(set, f, group); err != nil {
		return "", errors.Join(err, os.RemoveAll(set))
	}
	return filepath.Base(set), nil
}

// writeFiles writes the files with their owners and modes.
func writeFiles(set string, f files, group *int64) error {
	if err := os.Chmod(set, 0o755); err != nil {
		return fmt.Errorf("set mode of the files' directory: %w", err)
	}
	for _, p := range slices.Sorted(maps.Keys(f)) {
		full := filepath.Join(set, p)
		if err := os.MkdirAll(filepath.Dir(full), 0o755); err != nil {
			return fmt.Errorf("create directory of %s: %w", p, err)
		}
		if err := os.WriteFile(full, f[p].data, 0o600); err != nil {
			return fmt.Errorf("write %s: %w", p, err)
		}
		if err := os.Lchown(full, chownID(f[p].owner), chownID(group)); err != nil {
			return fmt.Errorf("chown %s: %w", p, err)
		}
		if err := os.Chmod(full, addGroupRead(f[p].mode, group)); err != nil {
			return fmt.Errorf("set mode of %s: %w", p, err)
		}
	}
	return nil
}

// chownID returns the id for chown; -1, which changes nothing, if there is
// none.
func chownID(id *int64) int {
	if id == nil {
		return -1
	}
	return int(*id)
}

// publishSet publishes a set with one rename.
func publishSet(dir, set string) error {
	temp := filepath.Join(dir, dataTemp)
	if err := os.Remove(temp); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("remove old link: %w", err)
	}
	if err := os.Symlink(set, temp); err != nil {
		return fmt.Errorf("link set of files: %w", err)
	}
	if err := os.Rename(temp, filepath.Join(dir, dataLink)); err != nil {
		return fmt.Errorf("publish set of files: %w", err)
	}
	return nil
}

// removeOtherSets removes all sets except the published one.
func removeOtherSets(dir, keep string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("list volume: %w", err)
	}
	for _, e := range entries {
		if e.IsDir() && strings.HasPrefix(e.Name(), "..set_") && e.Name() != keep {
			if err := os.RemoveAll(filepath.Join(dir, e.Name())); err != nil {
				return fmt.Errorf("remove old set of files: %w", err)
			}
		}
	}
	return nil
}

// readSet returns the name and the files of the published set.
func readSet(dir string) (set string, f files, err error) {
	if set, err = os.Readlink(filepath.Join(dir, dataLink)); err != nil {
		return "", nil, fmt.Errorf("read volume link: %w", err)
	}
	f, root := files{}, filepath.Join(dir, set)
	err = filepath.WalkDir(root, func(p string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		rel, err := filepath.Rel(root, p)
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		data, err := os.ReadFile(p)
		if err != nil {
			return err
		}
		owner := int64(0)
		if st, ok := info.Sys().(*syscall.Stat_t); ok {
			owner = int64(st.Uid)
		}
		f[rel] = file{data: data, mode: info.Mode().Perm(), owner: &owner}
		return nil
	})
	return set, f, wrapError("read volume", err)
}
