package decide

import (
	"k8s.io/apimachinery/pkg/util/version"
	"k8s.io/component-helpers/nodedeclaredfeatures"
)

// declaredFeaturesFilter refuses nodes whose kubelet does not declare a feature that the pod's
// spec relies on (KEP-5328), as one of an older version may not.
func declaredFeaturesFilter(_ *Snapshot, p *PodInfo) filter {
	known := nodedeclaredfeatures.DefaultFramework
	needed, err := known.InferForPodScheduling(&nodedeclaredfeatures.PodInfo{Spec: &p.Object.Spec}, version.MajorMinor(1, 37))
	if err != nil || needed.IsEmpty() { // it fails only without a version
		return nil
	}
	why := oneReason(ReasonFeatures)
	return func(n *Node) []string {
		if result, err := known.MatchNode(needed, n.Object); err != nil || !result.IsMatch {
			return why
		}
		return nil
	}
}
