package storequota_test

import (
	"iter"
	"testing"
	"testing/synctest"
	"time"

	"skein.dev/skein/api/setting"
	"skein.dev/skein/api/store"
	"skein.dev/skein/internal/storequota"
)

const mib, gib = 1 << 20, 1 << 30

// replica has the setting, so many pods, and so many bytes.
type replica struct {
	setting string
	pods    int
	bytes   int64
}

func (r replica) Local() store.View                             { return r }
func (r replica) Size() int64                                   { return r.bytes }
func (replica) Revision() store.Revision                        { return 1 }
func (replica) Ascend(string, string) iter.Seq[*store.KeyValue] { return nil }
func (r replica) Count(string, string) int                      { return r.pods }

func (r replica) Get(key string) *store.KeyValue {
	if r.setting == "" || key != setting.Key(setting.StoreQuota) {
		return nil
	}
	return &store.KeyValue{Key: key, Value: []byte(r.setting)}
}

func measure(r replica, memory ...int64) (used, quota int64) {
	return (&storequota.Meter{Replica: r, ListMemory: func() []int64 { return memory }}).Measure()
}

func TestTheQuotaIsTheSettingOrFollowsTheSmallestPeer(t *testing.T) {
	for name, c := range map[string]struct {
		setting string
		memory  []int64
		want    int64
	}{
		"the smallest peer decides":      {"", []int64{16 * gib, 4*gib + 4096, 8 * gib}, 512 * mib},
		"an unknown size does not count": {"auto", []int64{0, 8 * gib}, gib},
		"a tiny machine":                 {"", []int64{512 * mib}, 128 * mib},
		"a huge machine":                 {"", []int64{1024 * gib}, 8 * gib},
		"a size":                         {"20Gi", []int64{gib}, 20 * gib},
		"none":                           {"none", []int64{gib}, 0},
		"a value of a later program":     {"25%", []int64{8 * gib}, gib},
	} {
		if _, got := measure(replica{setting: c.setting}, c.memory...); got != c.want {
			t.Errorf("%s: got %d MiB, want %d", name, got/mib, c.want/mib)
		}
	}
}

// The sizes of objects are generous guesses; the memory is that of docs/reference/performance.md.
func TestTheDefaultHoldsTheDocumentedClustersButNoFloodOfPods(t *testing.T) {
	for name, c := range map[string]struct {
		replica replica
		memory  int64
		fits    bool
	}{
		"50,000 ConfigMaps of 1 KiB":        {replica{bytes: 50_000 * 1600}, gib, true},
		"150,000 pods and 10,000 Services":  {replica{pods: 150_000, bytes: 150_000*5000 + 10_000*16_000}, 18 * gib, true},
		"150,000 small pods on a small one": {replica{pods: 150_000, bytes: 150_000 * 1200}, 4 * gib, false},
	} {
		if used, quota := measure(c.replica, c.memory); (used < quota*8/10) != c.fits {
			t.Errorf("%s: %d of %d MiB", name, used/mib, quota/mib)
		}
	}
}

func TestTheDefaultFollowsPeersThatJoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		memory := []int64{8 * gib}
		m := &storequota.Meter{Replica: replica{}, ListMemory: func() []int64 { return memory }}
		m.Measure()
		memory = append(memory, 2*gib)
		time.Sleep(time.Minute)
		if _, got := m.Measure(); got != 256*mib {
			t.Errorf("got %d MiB", got/mib)
		}
	})
}

func TestTheSettingRefusesWhatIsNoSize(t *testing.T) {
	for _, value := range []string{"", "2", "2G", "0Mi", "-1Gi", "1.5Gi", "Mi", "99999999999Gi"} {
		if setting.Check(setting.StoreQuota, value) == nil {
			t.Errorf("%q is taken", value)
		}
	}
}
