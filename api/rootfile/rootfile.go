// Package rootfile reads files whose content has the rights of the machine's administrator.
//
// Its invariant: it returns nothing of a file that another user could have written.
package rootfile

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

// Read returns the content of a file that passes [Check].
func Read(path string) ([]byte, error) {
	if err := Check(path); err != nil {
		return nil, err
	}
	return os.ReadFile(path)
}

// Check fails if anybody but root and this process's user could change the file or
// put another in its place.
func Check(path string) error {
	target, err := filepath.EvalSymlinks(path)
	if err != nil {
		return err
	}
	if err := checkOwner(target, false); err != nil {
		return err
	}
	for _, dir := range []string{filepath.Dir(target), filepath.Dir(path)} {
		if dir, err = filepath.Abs(dir); err != nil {
			return err
		}
		for below := ""; dir != below; below, dir = dir, filepath.Dir(dir) {
			if err := checkOwner(dir, below != ""); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkOwner checks one file or directory. A directory above the file's own may be open and sticky, as /tmp is: nobody
// can replace root's there.
func checkOwner(path string, above bool) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	open := info.Mode().Perm()&0o022 != 0 && (!above || info.Mode()&os.ModeSticky == 0)
	if owner, ok := info.Sys().(*syscall.Stat_t); !ok || owner.Uid != 0 && int(owner.Uid) != os.Geteuid() || open {
		return fmt.Errorf("%s is writable by users other than root: run `chown root` and `chmod go-w` on it", path)
	}
	return nil
}
