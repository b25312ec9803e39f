package containerd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"github.com/containerd/containerd/v2/contrib/apparmor"
	hostapparmor "github.com/containerd/containerd/v2/pkg/apparmor"

	"skein.dev/skein/internal/host/userns"
)

// defaultProfile is the AppArmor profile of containers that ask for no other. containerd loads
// its own version only if none of that name is loaded.
const defaultProfile = "cri-containerd.apparmor.d"

// loadDefaultProfile loads containerd's default profile with the rules of [allowStackedPeers].
// A profile that is loaded already stays: it may be the administrator's.
func loadDefaultProfile(ctx context.Context) error {
	if !hostapparmor.HostSupports() || userns.Inside() {
		return nil
	}
	loaded, err := os.ReadFile("/sys/kernel/security/apparmor/profiles")
	if err != nil || strings.Contains("\n"+string(loaded), "\n"+defaultProfile+" ") {
		return err
	}
	profile, err := apparmor.DumpDefaultProfile(defaultProfile)
	if err != nil {
		return err
	}
	if profile, err = allowStackedPeers(profile); err != nil {
		return err
	}
	parser := exec.CommandContext(ctx, "/sbin/apparmor_parser", "--skip-cache", "--replace")
	parser.Stdin = strings.NewReader(profile)
	if out, err := parser.CombinedOutput(); err != nil {
		return fmt.Errorf("apparmor_parser: %w: %s", err, out)
	}
	return nil
}

// allowStackedPeers lets the processes of `kubectl exec` and of exec probes signal and trace
// each other, as the container's other processes may. Ubuntu's kernels from 6.17 on give them
// a stacked label, which containerd's rules do not match.
func allowStackedPeers(profile string) (string, error) {
	body, ok := strings.CutSuffix(strings.TrimSpace(profile), "}")
	if !ok {
		return "", errors.New("containerd's profile does not end with a brace")
	}
	const peer = `peer="` + defaultProfile + `//&unconfined"`
	return body + "  signal (send,receive) " + peer + ",\n  ptrace (trace,tracedby,read,readby) " + peer + ",\n}\n", nil
}
