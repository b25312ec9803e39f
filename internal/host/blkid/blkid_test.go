package blkid_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"skein.dev/skein/internal/host/blkid"
)

func TestOnlyTheBlkidOfUtilLinuxIsTrusted(t *testing.T) {
	for script, want := range map[string]error{
		`echo 'blkid from util-linux 2.38.1  (libblkid 2.38.1, 04-Aug-2022)'`: nil,
		`echo '/dev/sda1: UUID="5c1f" TYPE="ext4"'`:                           blkid.ErrUnreliable, // BusyBox lists all disks
		`exit 0`: blkid.ErrUnreliable,
		`exit 4`: blkid.ErrUnreliable,
	} {
		dir := t.TempDir()
		t.Setenv("PATH", dir)
		if blkid.Check(t.Context()) == nil {
			t.Fatal("a missing blkid passes")
		}
		if err := os.WriteFile(filepath.Join(dir, "blkid"), []byte("#!/bin/sh\n"+script+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := blkid.Check(t.Context()); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", script, err, want)
		}
	}
}

func TestBlkidIsTrustedInEveryLanguage(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	t.Setenv("LC_ALL", "de_DE.UTF-8")
	const script = `#!/bin/sh
if [ "$LC_ALL" = C ]; then word=from; else word=aus; fi
echo "blkid $word util-linux 2.38.1 (libblkid 2.38.1, 04-Aug-2022)"
`
	if err := os.WriteFile(filepath.Join(dir, "blkid"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := blkid.Check(t.Context()); err != nil {
		t.Error(err)
	}
}
