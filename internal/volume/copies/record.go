package copies

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"skein.dev/skein/api/atomicfile"
)

// The files of a copy's directory.
const (
	// DataFile has the volume's blocks, and nothing else.
	DataFile = "data"
	// stampFile has the stamp and the size. It is made last: without it the directory is the remains of a Create.
	stampFile = "stamp"
	// epochPrefix begins the name of an empty file, and the epoch ends it. A rename needs no
	// free block, so a copy on a full disk can still be fenced.
	epochPrefix = "epoch-"
)

// ErrDamaged is wrapped when a directory has only parts of a copy, such as the remains of a Create.
var ErrDamaged = errors.New("remove it, and rebuild it from another")

// blockSize divides the size of every copy.
const blockSize = 4096

// Stamp tells a copy from all others, also from one that is made later in the same place.
type Stamp string

// Record is what is durable of a copy beside its data.
type Record struct {
	Stamp Stamp `json:"stamp"`
	// Epoch is the highest that was admitted, 0 in a new copy.
	Epoch uint64 `json:"epoch"`
}

// Create makes a copy in dir that reads as zeros. One that is not thin takes its space at once.
// It wraps os.ErrExist if dir has a copy.
func Create(dir string, size int64, thin bool) (Stamp, error) {
	stamp := Stamp(rand.Text())
	if err := createFiles(dir, size, thin, stamp); err != nil {
		return "", fmt.Errorf("create a copy in %s: %w", dir, err)
	}
	return stamp, nil
}

func createFiles(dir string, size int64, thin bool, stamp Stamp) error {
	if size <= 0 || size%blockSize != 0 {
		return fmt.Errorf("the size %d is not a positive multiple of %d", size, blockSize)
	}
	if _, err := os.Stat(filepath.Join(dir, stampFile)); err == nil {
		return os.ErrExist
	} else if !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if err := atomicfile.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	data := filepath.Join(dir, DataFile)
	if err := allocateFile(data, size, thin); err != nil {
		_ = os.Remove(data) // it may hold all that was free
		return err
	}
	if err := atomicfile.WriteSynced(formatEpochPath(dir, 0), nil, 0o600); err != nil {
		return err
	}
	return atomicfile.WriteSynced(filepath.Join(dir, stampFile), fmt.Appendf(nil, "%s %d\n", stamp, size), 0o600)
}

func allocateFile(path string, size int64, thin bool) error {
	if err := atomicfile.Write(path, nil, 0o600); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	if thin {
		err = f.Truncate(size)
	} else {
		err = syscall.Fallocate(int(f.Fd()), 0, 0, size)
	}
	return errors.Join(err, f.Sync(), f.Close())
}

// ReadStamp returns the stamp of the copy in dir, if its data have the size with which it was made.
// It may be called while the gate runs, whose engine would not notice that its file was deleted.
// It wraps os.ErrNotExist only if there is no dir.
func ReadStamp(dir string) (Stamp, error) {
	if _, err := os.Stat(dir); err != nil {
		return "", fmt.Errorf("read copy: %w", err)
	}
	text, err := os.ReadFile(filepath.Join(dir, stampFile))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return "", fmt.Errorf("read copy: %w", err)
	}
	var stamp Stamp
	var size int64
	if _, err := fmt.Sscanf(string(text), "%s %d\n", &stamp, &size); err != nil {
		return "", fmt.Errorf("the copy in %s has no stamp: %w", dir, ErrDamaged)
	}
	switch data, err := os.Stat(filepath.Join(dir, DataFile)); {
	case errors.Is(err, os.ErrNotExist):
		return "", fmt.Errorf("the copy in %s has lost its data: %w", dir, ErrDamaged)
	case err != nil:
		return "", fmt.Errorf("read copy: %w", err)
	case data.Size() != size:
		return "", fmt.Errorf("the copy in %s has %d bytes instead of %d: %w", dir, data.Size(), size, ErrDamaged)
	}
	return stamp, nil
}

// ReadRecord reads the record of the copy in dir. While its gate runs, ask that instead.
func ReadRecord(dir string) (Record, error) {
	stamp, err := ReadStamp(dir)
	if err != nil {
		return Record{}, err
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return Record{}, fmt.Errorf("read copy: %w", err)
	}
	var epochs []string
	for _, entry := range entries {
		if epoch, ok := strings.CutPrefix(entry.Name(), epochPrefix); ok {
			epochs = append(epochs, epoch)
		}
	}
	if len(epochs) == 1 {
		if epoch, err := strconv.ParseUint(epochs[0], 10, 64); err == nil {
			return Record{stamp, epoch}, nil
		}
	}
	return Record{}, fmt.Errorf("the copy in %s has lost its epoch: %w", dir, ErrDamaged)
}

// raiseEpoch makes epoch durable, unless the copy is at a higher one. It goes by the disk, where an
// earlier call may have left a rename that it could not sync.
func raiseEpoch(dir string, epoch uint64) error {
	record, err := ReadRecord(dir)
	if err != nil {
		return err
	}
	if epoch < record.Epoch {
		return fmt.Errorf("%w: %d, and the copy is at %d", ErrOldEpoch, epoch, record.Epoch)
	}
	if err := atomicfile.Rename(formatEpochPath(dir, record.Epoch), formatEpochPath(dir, epoch)); err != nil {
		return fmt.Errorf("record the epoch: %w", err)
	}
	return nil
}

func formatEpochPath(dir string, epoch uint64) string {
	return filepath.Join(dir, epochPrefix+strconv.FormatUint(epoch, 10))
}
