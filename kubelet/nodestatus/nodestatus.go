// Package nodestatus computes the status of a Node.
//
// Its invariant: it is pure, and fields that have not changed keep their values
// and times, so that an idle node writes nothing.
package nodestatus

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/kubelet/cri"
)

// Facts are the properties of the node that the kubelet reports.
type Facts struct {
	Name string
	// Addresses are the node's IP addresses, the one of the primary family first.
	Addresses []string
	// InCloud keeps the addresses that a cloud's controller has written, while the first of ours is among them.
	InCloud bool
	// Port is the node API's; 0 if it is not served.
	Port int32
	// System identifies machine, operating system and kubelet. The runtime's
	// version is taken from Runtime.
	System                corev1.NodeSystemInfo
	Capacity, Allocatable corev1.ResourceList
	// Runtime is the last known state of the runtime; its zero value keeps what
	// the status has.
	Runtime cri.Health
	// NotReady is why the node cannot run pods; nil if it can.
	NotReady error
	// Images may be nil while they are not known.
	Images []corev1.ContainerImage
	// Pressure has the pressure conditions that are true.
	Pressure []corev1.NodeConditionType
}

// Apply sets the parts of the status that belong to the kubelet.
func (f Facts) Apply(st *corev1.NodeStatus, now time.Time) {
	advertised := st.Capacity
	st.Capacity, st.Allocatable = withExtendedResources(advertised, f.Capacity), withExtendedResources(advertised, f.Allocatable)
	st.Addresses, st.DeclaredFeatures = f.mergeAddresses(st.Addresses), listDeclaredFeatures()
	if f.Port > 0 {
		st.DaemonEndpoints.KubeletEndpoint.Port = f.Port
	}
	system := f.System
	system.ContainerRuntimeVersion = st.NodeInfo.ContainerRuntimeVersion
	if f.Runtime.Name != "" {
		system.ContainerRuntimeVersion = f.Runtime.Name + "://" + f.Runtime.Version
	}
	st.NodeInfo = system
	if f.Images != nil {
		st.Images = f.Images
	}
	if f.Runtime.Handlers != nil { // keep them while the runtime does not respond
		st.RuntimeHandlers, st.Features = listHandlers(f.Runtime.Handlers), &corev1.NodeFeatures{}
		if features := f.Runtime.Features; features != nil {
			st.Features.SupplementalGroupsPolicy = &features.SupplementalGroupsPolicy
		}
	}
	f.setConditions(st, now)
}

// mergeAddresses returns the node's addresses. A cloud's controller, or a user, knows those that the
// machine itself does not have.
func (f Facts) mergeAddresses(have []corev1.NodeAddress) (all []corev1.NodeAddress) {
	if f.InCloud && slices.ContainsFunc(have, func(a corev1.NodeAddress) bool { return slices.Index(f.Addresses, a.Address) == 0 }) {
		return have
	}
	for _, ip := range f.Addresses {
		all = append(all, corev1.NodeAddress{Type: corev1.NodeInternalIP, Address: ip})
	}
	others := slices.DeleteFunc(slices.Clone(have), func(a corev1.NodeAddress) bool {
		return a.Type == corev1.NodeInternalIP || a.Type == corev1.NodeHostName
	})
	return append(append(all, others...), corev1.NodeAddress{Type: corev1.NodeHostName, Address: f.Name})
}

// listDeclaredFeatures returns the features of KEP-5328 that this kubelet has, sorted.
// Upstream's scheduler and API server look for them before they give a node such a pod.
func listDeclaredFeatures() []string {
	return []string{"InPlacePodLevelResourcesVerticalScaling", "InPlacePodVerticalScalingInitContainers", "RestartAllContainersOnContainerExits"}
}

// withExtendedResources adds the extended resources that others have advertised on the
// Node to the kubelet's own resources. Their names contain a domain.
func withExtendedResources(advertised, own corev1.ResourceList) corev1.ResourceList {
	out := own.DeepCopy()
	for name, q := range advertised {
		if _, known := own[name]; !known && strings.Contains(string(name), "/") {
			out[name] = q.DeepCopy()
		}
	}
	return out
}

// listHandlers converts the runtime's handlers to the API's form, sorted by
// name.
func listHandlers(all []*runtimeapi.RuntimeHandler) []corev1.NodeRuntimeHandler {
	var out []corev1.NodeRuntimeHandler
	for _, h := range all {
		mounts, users := h.GetFeatures().GetRecursiveReadOnlyMounts(), h.GetFeatures().GetUserNamespaces()
		out = append(out, corev1.NodeRuntimeHandler{
			Name: h.Name, Features: &corev1.NodeRuntimeHandlerFeatures{RecursiveReadOnlyMounts: &mounts, UserNamespaces: &users},
		})
	}
	slices.SortFunc(out, func(a, b corev1.NodeRuntimeHandler) int { return cmp.Compare(a.Name, b.Name) })
	return out
}

// setConditions sets the pressure conditions and Ready.
func (f Facts) setConditions(st *corev1.NodeStatus, now time.Time) {
	for _, p := range listPressures() {
		if slices.Contains(f.Pressure, p.condition) {
			setCondition(st, now, p.condition, corev1.ConditionTrue, p.reason, p.message)
		} else {
			setCondition(st, now, p.condition, corev1.ConditionFalse, p.okReason, p.okMessage)
		}
	}
	if err := f.NotReady; err != nil {
		setCondition(st, now, corev1.NodeReady, corev1.ConditionFalse, "KubeletNotReady", err.Error())
		return
	}
	setCondition(st, now, corev1.NodeReady, corev1.ConditionTrue, "KubeletReady", "kubelet is posting ready status")
}

// setCondition sets one condition. One that has not changed keeps both times;
// its transition time changes only with its status.
func setCondition(st *corev1.NodeStatus, now time.Time, t corev1.NodeConditionType, status corev1.ConditionStatus, reason, message string) {
	at := metav1.NewTime(now.Truncate(time.Second))
	c := corev1.NodeCondition{Type: t, Status: status, Reason: reason, Message: message, LastHeartbeatTime: at, LastTransitionTime: at}
	i := slices.IndexFunc(st.Conditions, func(old corev1.NodeCondition) bool { return old.Type == t })
	if i < 0 {
		st.Conditions = append(st.Conditions, c)
		return
	}
	old := &st.Conditions[i]
	if old.Status == status {
		if old.Reason == reason && old.Message == message {
			return
		}
		c.LastTransitionTime = old.LastTransitionTime
	}
	*old = c
}

// pressure has upstream's texts of one pressure condition.
type pressure struct {
	condition           corev1.NodeConditionType
	okReason, okMessage string
	reason, message     string
	okEvent, event      string
}

func listPressures() []pressure {
	return []pressure{
		{
			corev1.NodeMemoryPressure, "KubeletHasSufficientMemory", "kubelet has sufficient memory available",
			"KubeletHasInsufficientMemory", "kubelet has insufficient memory available", "NodeHasSufficientMemory", "NodeHasInsufficientMemory",
		},
		{
			corev1.NodeDiskPressure, "KubeletHasNoDiskPressure", "kubelet has no disk pressure",
			"KubeletHasDiskPressure", "kubelet has disk pressure", "NodeHasNoDiskPressure", "NodeHasDiskPressure",
		},
		{
			corev1.NodePIDPressure, "KubeletHasSufficientPID", "kubelet has sufficient PID available",
			"KubeletHasInsufficientPID", "kubelet has insufficient PID available", "NodeHasSufficientPID", "NodeHasInsufficientPID",
		},
	}
}

// Event is an event about the Node.
type Event struct{ Type, Reason, Message string }

// PressureEvents returns the events for pressure conditions that have changed.
func PressureEvents(name string, before, after []corev1.NodeConditionType) []Event {
	var out []Event
	for _, p := range listPressures() {
		was, is := slices.Contains(before, p.condition), slices.Contains(after, p.condition)
		if was == is {
			continue
		}
		reason := p.okEvent
		if is {
			reason = p.event
		}
		out = append(out, Event{corev1.EventTypeNormal, reason, fmt.Sprintf("Node %s status is now: %s", name, reason)})
	}
	return out
}

// Events returns the events for a reboot and for a change of Ready between two
// statuses.
func Events(name string, before, after *corev1.NodeStatus) []Event {
	var out []Event
	if was, is := before.NodeInfo.BootID, after.NodeInfo.BootID; was != "" && was != is {
		out = append(out, Event{corev1.EventTypeWarning, "Rebooted", fmt.Sprintf("Node %s has been rebooted, boot id: %s", name, is)})
	}
	if was, is := readyStatus(before), readyStatus(after); was != is {
		reason := "NodeReady"
		if is != corev1.ConditionTrue {
			reason = "NodeNotReady"
		}
		out = append(out, Event{corev1.EventTypeNormal, reason, fmt.Sprintf("Node %s status is now: %s", name, reason)})
	}
	return out
}

// readyStatus returns the status of the Ready condition.
func readyStatus(st *corev1.NodeStatus) corev1.ConditionStatus {
	for _, c := range st.Conditions {
		if c.Type == corev1.NodeReady {
			return c.Status
		}
	}
	return ""
}
