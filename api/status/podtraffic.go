package status

import "strings"

// PodTrafficFails is the condition that a Node has while the probe of its pods' traffic fails. Its
// reason is a [ProbeStep] followed by [ProbeFails] or [ProbeSuspect].
const PodTrafficFails = "PodTrafficFails"

// ProbeStep is one of the things that the probe of pods' traffic tries.
type ProbeStep string

// The steps of the probe.
const (
	PodDNS     ProbeStep = "PodDNS"     // a pod asks the cluster DNS
	PodToPod   ProbeStep = "PodToPod"   // it connects to another pod on its machine
	PodService ProbeStep = "PodService" // it connects to the Service default/kubernetes
	PodEgress  ProbeStep = "PodEgress"  // it connects to another machine's own address
	PodOverlay ProbeStep = "PodOverlay" // it sends to another machine's pod range
)

// The endings of the reason of [PodTrafficFails].
const (
	// ProbeFails says that the fault is on this machine, which is therefore not Ready.
	ProbeFails = "Fails"
	// ProbeSuspect says that the fault may be elsewhere. The machine stays Ready.
	ProbeSuspect = "Suspect"
)

// ParseProbeReason splits the reason of [PodTrafficFails] into the step and whether the machine
// itself is at fault.
func ParseProbeReason(reason string) (step ProbeStep, atFault bool) {
	name, atFault := strings.CutSuffix(reason, ProbeFails)
	return ProbeStep(strings.TrimSuffix(name, ProbeSuspect)), atFault
}

// advisePodTraffic returns the remedy for a reason of [PodTrafficFails].
func (p *Peer) advisePodTraffic(reason string) string {
	look := "look in `nft list ruleset` and `iptables-save`" + p.onThisPeer() + " for a rule that drops "
	remedy := p.readLog()
	switch step, _ := ParseProbeReason(reason); step {
	case PodDNS:
		remedy = look + "UDP port 53 or packets from the interfaces skp*, and keep network managers away from those interfaces"
	case PodToPod:
		remedy = look + "packets forwarded between the interfaces skp*; `sysctl -a -r '\\.forwarding'` must show 1"
	case PodService:
		remedy = look + "or redirects packets for the Service range; `ip rule` shows whether a VPN takes them"
	case PodEgress:
		remedy = look + "packets forwarded from the interfaces skp* to the network, or their replies; `ip rule` shows whether a VPN takes them"
	case PodOverlay:
		remedy = "open UDP 8472 between the machines and let the pod range pass; " + look + "either"
	}
	return remedy + "; the probe repeats automatically"
}
