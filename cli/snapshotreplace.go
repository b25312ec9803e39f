package cli

import (
	"bufio"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"skein.dev/skein/backup"
	"skein.dev/skein/internal/backupfile"
)

// sealedHeader begins every backup: it is age's, for a public key.
const sealedHeader = "age-encryption.org/v1\n-> X25519 "

// checkReplaceable fails if path has anything but a backup or an empty file. It goes by the
// content, so no other name of the key's file gets past it. Of a file that is sealed for a key
// which is not at hand, only the header can be checked.
func checkReplaceable(path string, key *snapshotKey) error {
	if path == "-" {
		return nil
	}
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("write %s: %w", path, err)
	case !info.Mode().IsRegular():
		return fmt.Errorf("%s is a directory, a link or a device: it is not replaced", path)
	case info.Size() == 0:
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return fmt.Errorf("see whether %s is a backup: %w", path, err)
	}
	defer f.Close()
	if !isBackup(bufio.NewReader(f), key) {
		return fmt.Errorf("%s is not a backup: it is not replaced", path)
	}
	return nil
}

func isBackup(in *bufio.Reader, key *snapshotKey) bool {
	if header, _ := in.Peek(len(sealedHeader)); string(header) != sealedHeader {
		return false
	}
	if key.file == "" {
		return true
	}
	ids, err := key.readIdentities()
	if err != nil {
		return false
	}
	unsealed, err := backup.Unseal(in, ids...)
	if err != nil {
		return errors.Is(err, backup.ErrOtherKey)
	}
	head, _, err := backupfile.Read(unsealed)
	return err == nil && head.Keys.Cluster.ID != ""
}
