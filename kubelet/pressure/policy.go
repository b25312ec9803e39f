package pressure

import (
	"fmt"
	"slices"
	"time"

	"k8s.io/kubelet/config/v1beta1"
)

// ListThresholds returns the thresholds of a kubelet's configuration, the hard ones first.
func ListThresholds(s *v1beta1.KubeletConfiguration) ([]Threshold, error) {
	all, err := Parse(s.EvictionHard)
	if err != nil {
		return nil, fmt.Errorf("evictionHard: %w", err)
	}
	if merge := s.MergeDefaultEvictionSettings; s.EvictionHard == nil || merge != nil && *merge {
		all = append(all, slices.DeleteFunc(Defaults(), func(t Threshold) bool { return s.EvictionHard[string(t.Signal)] != "" })...)
	}
	soft, err := Parse(s.EvictionSoft)
	if err != nil {
		return nil, fmt.Errorf("evictionSoft: %w", err)
	}
	for _, t := range soft {
		t.Soft = true
		if t.Grace, err = time.ParseDuration(s.EvictionSoftGracePeriod[string(t.Signal)]); err != nil || t.Grace < 0 {
			return nil, fmt.Errorf("evictionSoftGracePeriod: %s needs a period such as 1m30s", t.Signal)
		}
		all = append(all, t)
	}
	reclaim, err := Parse(s.EvictionMinimumReclaim)
	if err != nil {
		return nil, fmt.Errorf("evictionMinimumReclaim: %w", err)
	}
	for _, r := range reclaim {
		for i := range all {
			if all[i].Signal == r.Signal {
				all[i].ReclaimAmount, all[i].ReclaimPercent = r.Amount, r.Percent
			}
		}
	}
	// Pods reach their common limit while the machine still has what is reserved.
	if i := slices.IndexFunc(all, func(t Threshold) bool { return t.Signal == Memory && !t.Soft }); i >= 0 {
		pods := all[i]
		pods.Signal = PodsMemory
		all = slices.Insert(all, i+1, pods)
	}
	return all, nil
}
