package daemon

import (
	"io/fs"
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"

	"skein.dev/skein/api/member"
	"skein.dev/skein/backup"
	"skein.dev/skein/internal/host/datadir"
)

// meshMetrics reports the store, membership and roles as this peer sees them. Everything is looked up
// at each scrape.
type meshMetrics struct {
	*controlPlane

	schedule *backup.Server
}

// meshFigure is a metric of the mesh without labels.
type meshFigure struct {
	name, help string
	kind       prometheus.ValueType
	value      float64
}

func (m meshMetrics) readFigures() []meshFigure {
	st := m.store.Status()
	used, quota := m.quota.Measure()
	bit := func(b bool) float64 {
		if b {
			return 1
		}
		return 0
	}
	const gauge, counter = prometheus.GaugeValue, prometheus.CounterValue
	return []meshFigure{
		{"skein_store_quorum", "Whether this peer hears of a leader, or leads a majority.", gauge, bit(st.Quorum)},
		{"skein_store_is_leader", "Whether this peer leads the store.", gauge, bit(st.Leader != "" && st.Leader == st.ServerID)},
		{"skein_store_verified", "Whether this peer's replica is known to be current since its start.", gauge, bit(st.Verified)},
		{"skein_store_frozen", "Whether the replica waits for a newer program.", gauge, bit(st.Frozen != "")},
		{"skein_store_voters", "Number of peers that vote.", gauge, float64(len(st.Voters))},
		{"skein_store_diverged_peers", "Number of peers whose data differ from the leader's; the leader knows.", gauge, float64(len(st.Diverged))},
		{"skein_store_term", "Raft's term: it grows with each election.", gauge, float64(st.Term)},
		{"skein_store_revision", "The newest revision in this peer's replica.", gauge, float64(st.Revision)},
		{"skein_store_committed_index", "Index of the last log entry that is committed.", gauge, float64(st.Committed)},
		{"skein_store_applied_index", "Index of the last log entry that this peer's replica contains.", gauge, float64(st.Applied)},
		{"skein_store_keys", "Number of keys in the replica.", gauge, float64(st.Keys)},
		{"skein_store_used_bytes", "Bytes that count against the store's quota.", gauge, float64(used)},
		{"skein_store_quota_bytes", "The store's quota, 0 if there is none.", gauge, float64(quota)},
		{"skein_store_appends_total", "Writes to this peer's log since its start.", counter, float64(st.Appends)},
		{"skein_store_appended_bytes_total", "Bytes written to this peer's log since its start.", counter, float64(st.Bytes)},
	}
}

func (m meshMetrics) collectMetrics(ch chan<- prometheus.Metric) {
	for _, f := range m.readFigures() {
		ch <- prometheus.MustNewConstMetric(prometheus.NewDesc(f.name, f.help, nil, nil), f.kind, f.value)
	}
	gauge := func(name, help string, v float64, labels prometheus.Labels) {
		ch <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, labels), prometheus.GaugeValue, v)
	}
	gauge("apiserver_storage_size_bytes", "Size of the files of this peer's store.", float64(measureFiles(filepath.Join(m.DataDir, datadir.RaftDir))),
		prometheus.Labels{"storage_cluster_id": m.keyring.Load().Cluster.ID})
	m.collectBackups(gauge)
	states := map[member.State]int{}
	for _, p := range m.pool.Peers() {
		states[p.State]++
	}
	for _, s := range []member.State{member.Alive, member.Suspect, member.Stopped, member.Restarting, member.Dead} {
		gauge("skein_peers", "Number of peers by state, as this peer sees them.", float64(states[s]), prometheus.Labels{"state": string(s)})
	}
	for _, a := range m.store.Assignments() {
		gauge("skein_role_epoch", "The epoch of each role and its holder. It grows when the role moves.", float64(a.Epoch),
			prometheus.Labels{"holder": a.Holder, "role": string(a.Role)})
	}
}

// measureFiles returns the bytes in the files below dir.
func measureFiles(dir string) int64 {
	sum := int64(0)
	_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return nil //nolint:nilerr // it may just have been removed
		}
		if info, err := d.Info(); err == nil {
			sum += info.Size()
		}
		return nil
	}) // the function returns no errors
	return sum
}
