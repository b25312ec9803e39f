package config

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func newConfigWithKubeletFile(t *testing.T) (c Config, write func(text string)) {
	t.Helper()
	c = DefaultConfig()
	c.DataDir, c.KubeletConfig = t.TempDir(), filepath.Join(t.TempDir(), "config.yaml")
	return c, func(text string) {
		if err := os.WriteFile(c.KubeletConfig, []byte("apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n"+text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func TestFlagsOutrankTheKubeletsFile(t *testing.T) {
	c, write := newConfigWithKubeletFile(t)
	c.PodMaxPIDs = 100
	write("podPidsLimit: 200\nimageGCHighThresholdPercent: 90\nclusterDNS: [10.96.0.10]")
	s, err := LoadKubeletSettings(t.Context(), c, slog.New(slog.DiscardHandler))
	if err != nil || *s.PodPidsLimit != 100 || *s.ImageGCHighThresholdPercent != 90 {
		t.Fatalf("got %+v, %v", s, err)
	}
	if got := c.adviseKubeletConfig(t.Context()); len(got) != 1 || !strings.Contains(got[0], "podPidsLimit is ignored") {
		t.Errorf("got %q", got)
	}
}

func TestADaemonRestartsThoughTheKubeletsFileIsSpoilt(t *testing.T) {
	c, write := newConfigWithKubeletFile(t)
	for _, text := range []string{"maxPods: 7", "maxPods: seven"} {
		write(text)
		if s, err := LoadKubeletSettings(t.Context(), c, slog.New(slog.DiscardHandler)); err != nil || s.MaxPods != 7 {
			t.Errorf("%s: got %d, %v", text, s.MaxPods, err)
		}
	}
	if c.checkKubeletFiles() == nil {
		t.Error("the command would not say what is wrong")
	}
}

func TestAKubeletsFileThatThePeerWouldCoverIsRefused(t *testing.T) {
	c := DefaultConfig()
	c.KubeletConfig = "/var/lib/kubelet/config.yaml"
	if err := c.checkKubeletFiles(); err == nil || !strings.Contains(err.Error(), "mounts its own directory over") {
		t.Errorf("got %v", err)
	}
}

func TestOnlyTheCommandRefusesASchedulersFileThatIsGone(t *testing.T) {
	c := DefaultConfig()
	c.DataDir, c.SchedulerConfig = t.TempDir(), filepath.Join(t.TempDir(), "gone.yaml")
	if err := c.checkParts(); err != nil {
		t.Errorf("a daemon would not restart: %v", err)
	}
	if err := c.CheckFiles(t.Context()); err == nil || !strings.Contains(err.Error(), "scheduler-config") {
		t.Errorf("the command says %v", err)
	}
}

func TestDiskReserveFollowsEvictionThresholds(t *testing.T) {
	c := DefaultConfig()
	if got := c.computeDiskReserve(100<<30) >> 30; got != 15 {
		t.Errorf("by default %d GiB of 100 stay free, want 15", got)
	}
	c.EvictionHard = []string{"imagefs.available<5%"}
	if got := c.computeDiskReserve(100<<30) >> 30; got != 5 {
		t.Errorf("%d GiB of 100 stay free, want 5", got)
	}
}
