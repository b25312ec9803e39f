package containerd

import (
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/contrib/apparmor"
)

func listen(t *testing.T, path string) *net.UnixListener {
	t.Helper()
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path})
	if err != nil {
		t.Fatal(err)
	}
	l.SetUnlinkOnClose(false)
	t.Cleanup(func() { _ = l.Close() })
	return l
}

func TestTheSocketsSecondNameIsNeverTakenFromAnotherContainerd(t *testing.T) {
	for name, row := range map[string]struct{ listens, installed, wantOurs bool }{
		"left by an earlier start": {wantOurs: true},
		"another one listens":      {listens: true},
		"another one is installed": {installed: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			listen(t, "ours")
			if other := listen(t, "link"); !row.listens {
				_ = other.Close()
			}
			linkSocket(t.Context(), "ours", "link", row.installed)
			ours, _ := os.Stat("ours")
			link, err := os.Stat("link")
			if got := err == nil && os.SameFile(ours, link); got != row.wantOurs || row.listens && err != nil {
				t.Errorf("the name is ours: %t (%v), want %t", got, err, row.wantOurs)
			}
		})
	}
}

func TestTheDefaultProfileAllowsStackedPeers(t *testing.T) {
	profile, err := apparmor.DumpDefaultProfile(defaultProfile)
	if err == nil {
		profile, err = allowStackedPeers(profile)
	}
	if err != nil || strings.Count(profile, "//&unconfined") != 2 || !strings.Contains(profile, "deny mount,") {
		t.Fatalf("got %v and:\n%s", err, profile)
	}
	if _, err := exec.LookPath("apparmor_parser"); err != nil {
		t.Skip("no apparmor_parser to compile the profile")
	}
	parser := exec.CommandContext(t.Context(), "apparmor_parser", "--skip-cache", "--skip-kernel-load")
	parser.Stdin = strings.NewReader(profile)
	if out, err := parser.CombinedOutput(); err != nil {
		t.Errorf("apparmor_parser: %v: %s", err, out)
	}
}
