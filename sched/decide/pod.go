package decide

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcehelper "k8s.io/component-helpers/resource"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"

	"skein.dev/skein/api/attachment"
)

// PodInfo is a pod with everything that rules need of it computed once.
type PodInfo struct {
	Object   *corev1.Pod
	Requests Resources
	// Priority is the pod's priority; higher ones go first.
	Priority int32
	// Group names the replicas that the pod is spread with: those in its
	// namespace with the same labels, whatever their revision.
	Group string
	// PodGroup is the "namespace/name" of the PodGroup that the pod is scheduled with, or "".
	PodGroup string
	// StartBy is the pod's deadline, zero if it has none.
	StartBy time.Time

	// The caller sets the fields from here to ServiceGroups.

	// Profile is that of the pod's scheduler name; nil: the defaults.
	Profile *Profile
	// Verdicts are nil if no extender was asked.
	Verdicts *Verdicts
	// LocalClaims are the pod's claims whose volumes only some nodes reach.
	LocalClaims []string
	// VolumeAffinities are the node affinities of the pod's bound volumes.
	VolumeAffinities []*nodeaffinity.NodeSelector
	// Blocked is the reason why no node could run the pod as things are.
	Blocked string
	// UnboundClaims are bound together with the pod.
	UnboundClaims []UnboundClaim
	// VolumeZones are the zones and regions of the pod's bound volumes.
	VolumeZones []VolumeZone
	// ExclusiveClaims are the pod's claims that are ReadWriteOncePod.
	ExclusiveClaims []string
	// VolumeLimits are nil if no driver of the pod's volumes has a limit.
	VolumeLimits *VolumeLimits
	// RequiredDrivers are the storage drivers that the node must have.
	RequiredDrivers []RequiredDriver
	// Devices is nil if the pod claims none.
	Devices Devices
	// ServiceGroups are groups of pods behind the same Services. The pod is
	// spread with them as with its own Group.
	ServiceGroups []string

	labelHashes     labelHashes
	labelMask       labelMask
	claims          []string        // names of the pod's claims
	domain          *topologyDomain // the one that is tried for the pod's gang
	ports           []hostPort
	nodeSelector    []internedLabel
	requiredNodes   nodeaffinity.RequiredNodeAffinity // without the node selector
	hasNodeAffinity bool                              // has a node selector or required node affinity
	preferredNodes  *nodeaffinity.PreferredSchedulingTerms
	affinity        []affinityTerm
	antiAffinity    []affinityTerm
	preferredTerms  []weightedTerm
	scoreRequests   Resources // requests, with a minimum for what is not requested
}

// What a pod counts with in scores if it requests nothing, for it still uses
// something. The values are upstream's.
const (
	floorCPU    = 100               // milli
	floorMemory = 200 * 1024 * 1024 // bytes
)

// NewPodInfo computes what the rules need of p, which must not change
// afterwards.
func NewPodInfo(p *corev1.Pod) *PodInfo {
	out := &PodInfo{
		Object: p, Requests: resourcesFromList(RequestsOf(p)), Group: groupOf(p), claims: attachment.ClaimNames(p), ports: hostPortsOf(p),
		nodeSelector: internLabels(p.Spec.NodeSelector), requiredNodes: nodeaffinity.NewRequiredNodeAffinity(nil, p.Spec.Affinity),
		PodGroup: PodGroupOf(p), StartBy: StartBy(p), labelHashes: hashLabels(p.Labels),
	}
	out.labelMask = out.labelHashes.foldMask()
	out.labelHashes = append(out.labelHashes, hashLabel("", out.Group))
	out.hasNodeAffinity = len(p.Spec.NodeSelector) > 0
	if p.Spec.Priority != nil {
		out.Priority = *p.Spec.Priority
	}
	out.scoreRequests = out.Requests
	if out.scoreRequests.CPU == 0 {
		out.scoreRequests.CPU = floorCPU
	}
	if out.scoreRequests.Memory == 0 {
		out.scoreRequests.Memory = floorMemory
	}
	if a := p.Spec.Affinity; a != nil {
		if na := a.NodeAffinity; na != nil {
			out.hasNodeAffinity = out.hasNodeAffinity || na.RequiredDuringSchedulingIgnoredDuringExecution != nil
			if t, err := nodeaffinity.NewPreferredSchedulingTerms(na.PreferredDuringSchedulingIgnoredDuringExecution); err == nil {
				out.preferredNodes = t
			}
		}
		out.parseInterPodAffinity(a)
	}
	return out
}

// RequestsOf returns what a pod takes of its node. During a resize that is the most of what it asks
// for, what the kubelet has allocated and what its containers have.
func RequestsOf(p *corev1.Pod) corev1.ResourceList {
	s := &p.Status // to go by it takes three times as long, and most that are decided on have none
	hasStatus := len(s.ContainerStatuses)+len(s.InitContainerStatuses)+len(s.AllocatedResources) > 0 || s.Resources != nil
	return resourcehelper.PodRequests(p, resourcehelper.PodResourcesOptions{UseStatusResources: hasStatus, InPlacePodLevelResourcesVerticalScalingEnabled: true})
}

// PodGroupOf returns the "namespace/name" of the pod's PodGroup, "" if it names none.
func PodGroupOf(p *corev1.Pod) string {
	if g := p.Spec.SchedulingGroup; g != nil && g.PodGroupName != nil {
		return p.Namespace + "/" + *g.PodGroupName
	}
	return ""
}

// StartByAnnotation has the time (RFC 3339) by which a pod should run. Among pods of equal
// priority the earliest is scheduled first.
const StartByAnnotation = "mesh.skein.dev/start-by"

// StartBy returns the pod's deadline, zero if it has none or the annotation is no time.
func StartBy(p *corev1.Pod) time.Time {
	text := p.Annotations[StartByAnnotation]
	if text == "" {
		return time.Time{}
	}
	at, _ := time.Parse(time.RFC3339, text) // zero with an error
	return at
}

// hostPort is a port that a pod takes on its node; an empty ip means all
// addresses.
type hostPort struct {
	protocol corev1.Protocol
	ip       string
	number   int32
}

func hostPortsOf(p *corev1.Pod) []hostPort {
	var out []hostPort
	add := func(c *corev1.Container) {
		for _, cp := range c.Ports {
			if cp.HostPort <= 0 {
				continue
			}
			x := hostPort{protocol: cp.Protocol, ip: cp.HostIP, number: cp.HostPort}
			if x.protocol == "" {
				x.protocol = corev1.ProtocolTCP
			}
			if x.ip == "0.0.0.0" || x.ip == "::" {
				x.ip = ""
			}
			out = append(out, x)
		}
	}
	for i := range p.Spec.Containers {
		add(&p.Spec.Containers[i])
	}
	for i := range p.Spec.InitContainers {
		c := &p.Spec.InitContainers[i]
		if c.RestartPolicy != nil && *c.RestartPolicy == corev1.ContainerRestartPolicyAlways {
			add(c)
		}
	}
	return out
}

func (p hostPort) conflictsWith(o hostPort) bool {
	return p.number == o.number && p.protocol == o.protocol && (p.ip == "" || o.ip == "" || p.ip == o.ip)
}
