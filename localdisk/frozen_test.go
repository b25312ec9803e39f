package localdisk_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
)

// A driver that dies while it copies a volume leaves its pods unable to write.
func TestTheNextDriverLetsPodsWriteAgain(t *testing.T) {
	const freeze, thaw = 0xc0045877, 0xc0045878 // linux/fs.h
	dir := onDisk(t)
	d := newDriver(t, dir)
	v := create(t, d, "v", "ext4", 32<<20, nil)
	use(t, d, v.VolumeId, "ext4", func(at string) {
		f, err := os.Open(at)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		if err := os.WriteFile(filepath.Join(dir, v.VolumeId, "frozen"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := unix.IoctlSetInt(int(f.Fd()), freeze, 0); err != nil {
			t.Skip("no file system can be frozen here: ", err)
		}
		defer func() { _ = unix.IoctlSetInt(int(f.Fd()), thaw, 0) }()
		written := make(chan error, 1)
		go func() { written <- os.WriteFile(filepath.Join(at, "file"), []byte("late"), 0o600) }()
		if _, err := newDriver(t, dir).DeleteVolume(t.Context(), &csi.DeleteVolumeRequest{VolumeId: "none"}); err != nil {
			t.Error(err)
		}
		select {
		case err := <-written:
			if err != nil {
				t.Error(err)
			}
		case <-time.After(20 * time.Second):
			t.Error("the volume still takes no writes")
		}
	})
}
