// Package pressure decides when a node runs short of memory, disk or process
// ids, and which pods and images have to go then.
//
// Its invariant: it is pure, and pods that stay within their requests are
// evicted last.
package pressure

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

// Signal is a measured resource of the node, with its name in
// KubeletConfiguration.
type Signal string

// The eviction signals.
const (
	Memory      Signal = "memory.available"
	NodeDisk    Signal = "nodefs.available"
	NodeInodes  Signal = "nodefs.inodesFree"
	ImageDisk   Signal = "imagefs.available"
	ImageInodes Signal = "imagefs.inodesFree"
	PIDs        Signal = "pid.available"
	// PodsMemory is what the pods leave of their common limit. It has the threshold of Memory.
	PodsMemory Signal = "allocatableMemory.available"
)

// Condition returns the node condition that the signal sets.
func (s Signal) Condition() corev1.NodeConditionType {
	switch s {
	case Memory, PodsMemory:
		return corev1.NodeMemoryPressure
	case PIDs:
		return corev1.NodePIDPressure
	default:
		return corev1.NodeDiskPressure
	}
}

// Resource returns the name of the resource in messages to users.
func (s Signal) Resource() corev1.ResourceName {
	switch s {
	case Memory, PodsMemory:
		return corev1.ResourceMemory
	case PIDs:
		return "pids"
	case NodeInodes, ImageInodes:
		return "inodes"
	default:
		return corev1.ResourceEphemeralStorage
	}
}

// Threshold is the minimum of a signal: an amount, or a percentage of the
// capacity if Percent is set.
type Threshold struct {
	Signal  Signal
	Amount  int64
	Percent float64
	// Soft is set if it may be crossed for the period Grace, and pods are given time to end.
	Soft  bool
	Grace time.Duration
	// ReclaimAmount or ReclaimPercent is freed beyond it (upstream: evictionMinimumReclaim).
	ReclaimAmount  int64
	ReclaimPercent float64
}

// Defaults returns upstream's default thresholds for hard eviction. There is
// none for process ids.
func Defaults() []Threshold {
	return []Threshold{
		{Signal: Memory, Amount: 100 << 20},
		{Signal: NodeDisk, Percent: 10},
		{Signal: NodeInodes, Percent: 5},
		{Signal: ImageDisk, Percent: 15},
		{Signal: ImageInodes, Percent: 5},
	}
}

// Parse reads thresholds in the form of evictionHard: "100Mi" or "10%".
func Parse(in map[string]string) ([]Threshold, error) {
	var out []Threshold
	for name, value := range in {
		if name == "containerfs.available" || name == "containerfs.inodesFree" {
			continue // as upstream: those of the file system that the containers are on hold
		}
		t := Threshold{Signal: Signal(name)}
		if !slices.Contains([]Signal{Memory, NodeDisk, NodeInodes, ImageDisk, ImageInodes, PIDs}, t.Signal) {
			return nil, fmt.Errorf("eviction threshold %s: no such signal", name)
		}
		if share, ok := strings.CutSuffix(value, "%"); ok {
			p, err := strconv.ParseFloat(share, 64)
			if err != nil || p < 0 || p > 100 {
				return nil, fmt.Errorf("eviction threshold %s: %q is not a percentage", name, value)
			}
			t.Percent = p
		} else {
			q, err := resource.ParseQuantity(value)
			if err != nil || q.Sign() < 0 {
				return nil, fmt.Errorf("eviction threshold %s: %q is not a quantity", name, value)
			}
			t.Amount = q.Value()
		}
		if t.Amount > 0 || t.Percent > 0 && t.Percent < 100 { // 0 or 100% disables the signal
			out = append(out, t)
		}
	}
	slices.SortFunc(out, func(a, b Threshold) int { return strings.Compare(string(a.Signal), string(b.Signal)) })
	return out, nil
}

// Sample is a measurement of a signal.
type Sample struct{ Available, Capacity int64 }

// MinAvailable returns the minimum as an amount.
func (t Threshold) MinAvailable(s Sample) int64 {
	if t.Percent > 0 {
		return int64(float64(s.Capacity) * t.Percent / 100)
	}
	return t.Amount
}

// Target returns the amount that must be available for a shortage to end.
func (t Threshold) Target(s Sample) int64 {
	return t.MinAvailable(s) + Threshold{Amount: t.ReclaimAmount, Percent: t.ReclaimPercent}.MinAvailable(s)
}
