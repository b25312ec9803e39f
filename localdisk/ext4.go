package localdisk

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// ext4Settings has a directory for each mounted ext4, named like its device. The setting
// reserved_clusters there is a number of free blocks that no process gets, root's included. The file
// system itself still uses them to finish the writes that it has accepted. It lasts until the unmount.
const ext4Settings = "/sys/fs/ext4"

// ioctlTrim is FITRIM (linux/fs.h).
const ioctlTrim = 0xc0185879

// canWithhold reports whether this machine lets blocks be withheld. In a container /sys may be read-only.
func canWithhold() bool { return unix.Access(filepath.Dir(ext4Settings), unix.W_OK) == nil }

// countWithheldByDefault returns how many of its blocks ext4 withholds unless it is told otherwise.
func countWithheldByDefault(blocks int64) int64 { return min(blocks/50, 4096) }

// withholdBlocks has the file system on a device refuse writes when only so many blocks are free.
func withholdBlocks(device string, blocks int64) error {
	f, err := os.OpenFile(filepath.Join(ext4Settings, device, "reserved_clusters"), os.O_WRONLY, 0)
	if err == nil {
		_, err = f.WriteString(strconv.FormatInt(blocks, 10))
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		return fmt.Errorf("limit the file system on %s: %w", device, err)
	}
	return nil
}

// readCeiling returns how many bytes of its image the file system on a device may use in all. It is false
// if withholdBlocks was not called for it. The file system may be mounted where this process cannot see it.
func readCeiling(device, image string) (int64, bool) {
	s := readSuperblock(image)
	withheld, err := strconv.ParseInt(readSetting(filepath.Join(ext4Settings, device, "reserved_clusters")), 10, 64)
	return (s.blocks - withheld) * s.blockSize, err == nil && s.blocks > 0 && withheld > countWithheldByDefault(s.blocks)
}

// superblock has the counts of an ext4. The kernel brings free up to date when it unmounts or freezes it.
type superblock struct{ blocks, free, blockSize int64 }

// countTaken returns how many bytes the file system has handed out, or needs itself.
func (s superblock) countTaken() int64 { return max(s.blocks-s.free, 0) * s.blockSize }

// readSuperblock returns the counts of the ext4 in an image, zeros if it has none or cannot be read.
func readSuperblock(image string) superblock {
	f, err := os.Open(image)
	if err != nil {
		return superblock{}
	}
	defer func() { _ = f.Close() }() // only read
	const magic = 0xef53
	var super [58]byte // the start of struct ext4_super_block
	if _, err := f.ReadAt(super[:], 1024); err != nil || binary.LittleEndian.Uint16(super[56:]) != magic {
		return superblock{}
	}
	field := func(at int) int64 { return int64(binary.LittleEndian.Uint32(super[at:])) }
	return superblock{blocks: field(4), free: field(12), blockSize: 1024 << min(field(24), 6)}
}

// readSetting returns the value in a file of /sys, "" if there is none.
func readSetting(path string) string {
	text, _ := os.ReadFile(path) // devices come and go
	return strings.TrimSpace(string(text))
}

// trimFileSystem has the file system at path discard all of its free blocks.
func trimFileSystem(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return fmt.Errorf("open file system: %w", err)
	}
	defer func() { _ = f.Close() }() // only asked
	// Mounted with discard, ext4 passes over what it has trimmed once, unless shorter runs of blocks
	// are asked for than the time before.
	for _, shortest := range []uint64{sizeUnit, 0} {
		span := [3]uint64{0, math.MaxUint64, shortest} // struct fstrim_range
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), ioctlTrim, uintptr(unsafe.Pointer(&span))); errno != 0 {
			return fmt.Errorf("trim %s: %w", path, errno)
		}
	}
	return nil
}
