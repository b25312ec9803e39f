package deviceplugin

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"
)

func TestAResourceIsForgottenWhenTheNodeShowsNoneOfIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const gpu = "example.test/gpu"
		root := t.TempDir()
		if err := os.WriteFile(filepath.Join(root, "devices.json"), []byte(`{"resources": ["`+gpu+`"]}`), 0o600); err != nil {
			t.Fatal(err)
		}
		p, err := New(Config{RootDir: root, IsLeaving: func(types.UID) bool { return false }, Changed: func() {}, Log: slog.New(slog.DiscardHandler)})
		if err != nil || p.Load() != nil {
			t.Fatal(err)
		}
		for _, row := range []struct {
			rule                         string
			after                        time.Duration
			shown, capacity, allocatable int64
		}{
			{"it stays for a while, and cannot be had", 0, 2, 2, 0},
			{"then it goes", capacityGrace, 2, 0, 0},
			{"also if that was not written", 0, 2, 0, 0},
			{"now it is", 0, 0, 0, 0},
			{"others may advertise it", 0, 7, 7, 7},
		} {
			time.Sleep(row.after)
			shown := corev1.ResourceList{gpu: *resource.NewQuantity(row.shown, resource.DecimalSI)}
			st := &corev1.NodeStatus{Capacity: shown, Allocatable: shown.DeepCopy()}
			p.SetCapacity(st)
			if c, a := st.Capacity[gpu], st.Allocatable[gpu]; c.Value() != row.capacity || a.Value() != row.allocatable {
				t.Errorf("%s: capacity %d, allocatable %d", row.rule, c.Value(), a.Value())
			}
		}
	})
}
