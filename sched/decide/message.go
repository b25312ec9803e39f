package decide

import "fmt"

// The reasons that users read. They are upstream's, because people and tools
// search for them.
const (
	ReasonUnschedulable  = "node(s) were unschedulable"
	ReasonName           = "node(s) didn't match the requested node name"
	ReasonTaint          = "node(s) had untolerated taint(s)"
	ReasonAffinity       = "node(s) didn't match Pod's node affinity/selector"
	ReasonAddedAffinity  = "node(s) didn't match scheduler-enforced node affinity"
	ReasonNotNamed       = "node(s) didn't satisfy plugin(s) [" + RuleAffinity + "]"
	ReasonNamesConflict  = "pod affinity terms conflict"
	ReasonPorts          = "node(s) didn't have free ports for the requested pod ports"
	ReasonFeatures       = "node(s) didn't match Pod's required features"
	ReasonGangDomain     = "node(s) were outside the pod group's topology domain"
	ReasonPods           = "Too many pods"
	ReasonVolumeCount    = "node(s) exceed max volume count"
	ReasonVolumeBind     = "node(s) didn't find available persistent volumes to bind"
	ReasonStorageSpace   = "node(s) did not have enough free storage"
	ReasonVolumeNode     = "node(s) didn't match PersistentVolume's node affinity"
	ReasonVolumeZone     = "node(s) had no available volume zone"
	ReasonExclusiveClaim = "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod"
	ReasonSpread         = "node(s) didn't match pod topology spread constraints"
	ReasonSpreadLabel    = ReasonSpread + " (missing required label)"
	ReasonPodAffinity    = "node(s) didn't match pod affinity rules"
	ReasonPodAnti        = "node(s) didn't match pod anti-affinity rules"
	ReasonPodAntiByOther = "node(s) didn't satisfy existing pods anti-affinity rules"
	reasonInsufficient   = "Insufficient "
	// MessageNoNodes is the message for a cluster without nodes.
	MessageNoNodes = "no nodes available to schedule pods"
)

// Message returns the text for the event and condition of a pod that no node
// fits.
func (d Decision) Message() string {
	if d.Preemption == "" {
		return d.summarizeRefusals()
	}
	return d.summarizeRefusals() + " " + d.Preemption
}

// summarizeRefusals counts the reasons, as in "0/3 nodes are available: 3
// Insufficient cpu.".
func (d Decision) summarizeRefusals() string {
	if d.Blocked == "" && d.Nodes == 0 {
		return MessageNoNodes
	}
	if d.Blocked != "" {
		return fmt.Sprintf("0/%d nodes are available: %s.", d.Nodes, d.Blocked)
	}
	count := map[string]int{}
	for _, r := range d.Refusals {
		for _, why := range r.Reasons {
			count[why]++
		}
	}
	if count[ReasonNamesConflict] > 0 { // it is about the pod, not about nodes
		return fmt.Sprintf("0/%d nodes are available: %s.", d.Nodes, ReasonNamesConflict)
	}
	return summarizeReasons(d.Nodes, count)
}
