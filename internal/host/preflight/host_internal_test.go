package preflight

import (
	"context"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"skein.dev/skein/api/osthread"
	"skein.dev/skein/network/nstest"
)

// inOwnMounts calls f in a mount namespace in which no mount is shared.
func inOwnMounts(t *testing.T, f func() error) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("mounts need root")
	}
	if err := osthread.Do(func() error {
		if err := unix.Unshare(unix.CLONE_FS | unix.CLONE_NEWNS); err != nil {
			return err
		}
		if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
			return err
		}
		return f()
	}); err != nil {
		t.Fatal(err)
	}
}

func TestADataDirectoryMountedNoexecIsRefused(t *testing.T) {
	dir := t.TempDir()
	inOwnMounts(t, func() error {
		for flags, refused := range map[uintptr]bool{0: false, unix.MS_NOEXEC: true} {
			if err := unix.Mount("tmpfs", dir, "tmpfs", flags, ""); err != nil {
				return err
			}
			if err := checkExecutable(filepath.Join(dir, "lib", "skein")); (err != nil) != refused {
				t.Errorf("mount flags %d: got %v", flags, err)
			}
		}
		return nil
	})
}

func TestARootThatIsNotSharedGetsAWarning(t *testing.T) {
	inOwnMounts(t, func() error {
		warns := func() bool {
			return strings.Contains(strings.Join(findHostLimits(t.Context()).listWarnings(), "\n"), "mount --make-rshared /")
		}
		before := warns()
		err := unix.Mount("", "/", "", unix.MS_SHARED, "")
		if after := warns(); !before || after {
			t.Errorf("warning while private: %t, while shared: %t", before, after)
		}
		return err
	})
}

func TestAResolverThatDoesNotSharePort53IsNamed(t *testing.T) {
	c := Config{ServiceCIDRs: []netip.Prefix{netip.MustParsePrefix("10.96.0.0/16")}}
	nstest.New(t).Do(t, func() error {
		if err := checkDNSPort(context.Background(), c); err != nil {
			return err
		}
		resolver, err := (&net.ListenConfig{}).ListenPacket(t.Context(), "udp", ":53")
		if err != nil {
			return err
		}
		defer resolver.Close()
		if err := checkDNSPort(t.Context(), c); err == nil || !strings.Contains(err.Error(), describeProcess(os.Getpid()).String()) {
			t.Errorf("got %v, want an error that names this process", err)
		}
		return nil
	})
}

func TestOnlyADiskThatIsUsuallySlowGetsAWarning(t *testing.T) {
	const fast, slow = time.Millisecond, 250 * time.Millisecond
	if got := judgeSyncs("/d", []time.Duration{fast, fast, time.Minute, fast, slow}); got != nil {
		t.Errorf("a fast disk: %q", got)
	}
	if got := judgeSyncs("/d", []time.Duration{slow, slow, fast, slow, fast}); len(got) != 1 || !strings.Contains(got[0], "250ms") {
		t.Errorf("a slow disk: %q", got)
	}
}
