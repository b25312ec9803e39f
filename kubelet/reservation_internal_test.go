package kubelet

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/kubelet/configfile"
	"skein.dev/skein/kubelet/pressure"
)

func TestAllocatableIsTheCapacityWithoutWhatIsReserved(t *testing.T) {
	m := machineInfo{cpus: 8, memory: 8 << 30, disk: 10 << 30, tasks: 1000, swap: 1, hugePages: map[corev1.ResourceName]int64{"hugepages-1Gi": 1 << 30}}
	for settings, want := range map[string]string{
		`{}`: "8 6556Mi 9Gi", // 512Mi by default, 100Mi for eviction, and the huge page
		`{kubeReserved: {memory: "0"}, evictionHard: {}}`:                                     "8 7Gi 10Gi",
		`{kubeReserved: {cpu: 500m, memory: 924Mi}, systemReserved: {cpu: "1", memory: 1Gi}}`: "6500m 5Gi 9Gi",
		`{kubeReserved: {cpu: 500m, ephemeral-storage: 1Gi}, reservedSystemCPUs: "0-2"}`:      "5 6556Mi 8Gi",
		`{systemReserved: {memory: 8Gi}}`:                                                     "8Gi of memory leaves pods nothing",
		`{systemReserved: {gpu: "1"}}`:                                                        `systemReserved: "gpu" is not`,
		`{enforceNodeAllocatable: [system-reserved]}`:                                         "system-reserved needs its cgroup",
		`{enforceNodeAllocatable: [pods, none]}`:                                              `"none" is invalid`,
		`{failSwapOn: true}`:                                                                  "the machine has swap",
	} {
		var s configfile.Settings
		if err := yaml.UnmarshalStrict([]byte(settings), &s); err != nil {
			t.Fatal(err)
		}
		configfile.SetDefaults(&s)
		thresholds, _ := pressure.ListThresholds(&s)
		r, err := newReservation(&s, thresholds, m)
		left := subtractReserved(m.listCapacity(), r.sumAll())
		got := fmt.Sprint(left.Cpu(), left.Memory(), left.StorageEphemeral(), err, checkEnforcement(&s, m))
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", settings, got, want)
		}
	}
}
