package pressure_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"k8s.io/kubelet/config/v1beta1"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/kubelet/pressure"
)

func listThresholds(t *testing.T, settings string) ([]pressure.Threshold, error) {
	t.Helper()
	var s v1beta1.KubeletConfiguration
	if err := yaml.UnmarshalStrict([]byte(settings), &s); err != nil {
		t.Fatal(err)
	}
	return pressure.ListThresholds(&s)
}

func TestThresholdsComeFromTheConfiguration(t *testing.T) {
	for settings, want := range map[string]string{
		`{}`: "memory.available allocatableMemory.available nodefs.available nodefs.inodesFree imagefs.available imagefs.inodesFree",
		`{evictionHard: {pid.available: 5%, nodefs.available: 100%, containerfs.available: 5%}}`:             "pid.available",
		`{evictionHard: {memory.available: 0%, imagefs.inodesFree: 0%}, mergeDefaultEvictionSettings: true}`: "nodefs.available nodefs.inodesFree imagefs.available",
		`{evictionSoft: {memory.available: 1Gi}}`:                                                            "evictionSoftGracePeriod: memory.available needs a period such as 1m30s",
		`{evictionMinimumReclaim: {memory.available: a lot}}`:                                                `evictionMinimumReclaim: eviction threshold memory.available: "a lot" is not a quantity`,
	} {
		all, err := listThresholds(t, settings)
		var got []string
		for _, threshold := range all {
			got = append(got, string(threshold.Signal))
		}
		if err != nil {
			got = append(got, err.Error())
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: got %v, want %s", settings, got, want)
		}
	}
}

func TestASoftThresholdWaitsAndThenReclaimsItsMinimum(t *testing.T) {
	thresholds, err := listThresholds(t, `{evictionHard: {nodefs.available: "100"}, evictionSoft: {nodefs.available: "300"},
  evictionSoftGracePeriod: {nodefs.available: 60s}, evictionMinimumReclaim: {nodefs.available: 10%}}`)
	if err != nil {
		t.Fatal(err)
	}
	m := pressure.Monitor{Transition: 20 * time.Second}
	for _, step := range []struct {
		rule              string
		second, available int64
		want              string // whether each that is short is soft, and the conditions
	}{
		{"the condition comes at once", 0, 250, "[] [DiskPressure]"},
		{"before a pod had to go the threshold alone counts", 30, 310, "[] []"},
		{"the grace period begins again", 40, 250, "[] [DiskPressure]"},
		{"it is not over", 99, 250, "[] [DiskPressure]"},
		{"it is over", 100, 250, "[true] [DiskPressure]"},
		{"the hard one comes first", 110, 50, "[false true] [DiskPressure]"},
		{"the minimum is not reclaimed", 120, 399, "[true] [DiskPressure]"},
		{"it is, and the condition stays", 130, 400, "[] [DiskPressure]"},
		{"until the transition is over", 140, 350, "[] []"},
	} {
		now := time.Unix(step.second, 0)
		soft := []bool{}
		for _, s := range m.Observe(thresholds, now, map[pressure.Signal]pressure.Sample{pressure.NodeDisk: {Available: step.available, Capacity: 1000}}) {
			soft = append(soft, s.Threshold.Soft)
		}
		if got := fmt.Sprint(soft, m.Conditions(now)); got != step.want {
			t.Errorf("%s: got %s, want %s", step.rule, got, step.want)
		}
	}
}

func TestASignalThatFallsFastIsLookedAtSooner(t *testing.T) {
	var m pressure.Monitor
	thresholds := []pressure.Threshold{{Signal: pressure.NodeDisk, Amount: 100}}
	for i, step := range []struct {
		available int64
		want      time.Duration
	}{{1000, time.Minute}, {999, time.Minute}, {500, 8 * time.Second}, {80, time.Second}, {900, time.Minute}} {
		m.Observe(thresholds, time.Unix(int64(10*i), 0), map[pressure.Signal]pressure.Sample{pressure.NodeDisk: {Available: step.available, Capacity: 1000}})
		if got := m.TimeLeft(time.Minute).Round(time.Second); got != step.want {
			t.Errorf("with %d left: got %v, want %v", step.available, got, step.want)
		}
	}
}
