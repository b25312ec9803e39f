package server

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/apimachinery/pkg/types"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
)

// volumeMetrics are the figures about volumes with a claim, under upstream's names.
type volumeMetrics struct {
	read    func(context.Context) map[types.UID][]stats.VolumeStats
	figures []volumeFigure
}

type volumeFigure struct {
	desc  *prometheus.Desc
	value func(*stats.VolumeStats) *uint64
}

func newVolumeMetrics(read func(context.Context) map[types.UID][]stats.VolumeStats) *volumeMetrics {
	m := &volumeMetrics{read: read}
	for _, f := range []struct {
		name, help string
		value      func(*stats.VolumeStats) *uint64
	}{
		{"kubelet_volume_stats_capacity_bytes", "Capacity in bytes of the volume", func(v *stats.VolumeStats) *uint64 { return v.CapacityBytes }},
		{"kubelet_volume_stats_available_bytes", "Number of available bytes in the volume", func(v *stats.VolumeStats) *uint64 { return v.AvailableBytes }},
		{"kubelet_volume_stats_used_bytes", "Number of used bytes in the volume", func(v *stats.VolumeStats) *uint64 { return v.UsedBytes }},
		{"kubelet_volume_stats_inodes", "Maximum number of inodes in the volume", func(v *stats.VolumeStats) *uint64 { return v.Inodes }},
		{"kubelet_volume_stats_inodes_free", "Number of free inodes in the volume", func(v *stats.VolumeStats) *uint64 { return v.InodesFree }},
		{"kubelet_volume_stats_inodes_used", "Number of used inodes in the volume", func(v *stats.VolumeStats) *uint64 { return v.InodesUsed }},
	} {
		desc := prometheus.NewDesc(f.name, f.help, []string{"namespace", "persistentvolumeclaim"}, nil)
		m.figures = append(m.figures, volumeFigure{desc, f.value})
	}
	return m
}

// Describe implements prometheus.Collector.
func (m *volumeMetrics) Describe(out chan<- *prometheus.Desc) {
	for _, f := range m.figures {
		out <- f.desc
	}
}

// Collect implements prometheus.Collector. A claim that several pods have is reported
// once.
func (m *volumeMetrics) Collect(out chan<- prometheus.Metric) {
	seen := map[stats.PVCReference]bool{}
	for _, volumes := range m.read(context.Background()) { //nolint:forbidigo // the interface has no context
		for i := range volumes {
			v := &volumes[i]
			if v.PVCRef == nil || seen[*v.PVCRef] {
				continue
			}
			seen[*v.PVCRef] = true
			for _, f := range m.figures {
				if n := f.value(v); n != nil {
					out <- prometheus.MustNewConstMetric(f.desc, prometheus.GaugeValue, float64(*n), v.PVCRef.Namespace, v.PVCRef.Name)
				}
			}
		}
	}
}
