package v1alpha1

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// NodeGroup is a number of machines of one sort, which grows when pods find no room and
// shrinks when machines are not needed.
//
// +k8s:deepcopy-gen:interfaces=k8s.io/apimachinery/pkg/runtime.Object
type NodeGroup struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"` //nolint:modernize // as all of Kubernetes' kinds have it

	Spec NodeGroupSpec `json:"spec"`
	// +optional
	Status NodeGroupStatus `json:"status,omitempty"` //nolint:modernize // as all of Kubernetes' kinds have it
}

// NodeGroupSpec says who makes the machines, and how many there may be.
type NodeGroupSpec struct {
	// Provider names what makes and deletes machines: a file that the administrator has put
	// into the directory of providers on the full peers. It cannot be changed.
	Provider string `json:"provider"`
	// ID is the provider's name for the group. Default: the group's name. It cannot be changed.
	ID string `json:"id,omitempty"`
	// MinSize is the least number of machines.
	MinSize int32 `json:"minSize,omitempty"`
	// MaxSize is the number of machines beyond which none is added.
	MaxSize int32 `json:"maxSize"`
	// Template describes the group's nodes.
	// +optional
	Template NodeTemplate `json:"template,omitempty"` //nolint:modernize // the generator of OpenAPI knows no other
	// ProvisionTimeout is how long a new machine may take to be ready. Default: 15m.
	ProvisionTimeout *metav1.Duration `json:"provisionTimeout,omitempty"`
	// ScaleDown says when machines go.
	// +optional
	ScaleDown ScaleDown `json:"scaleDown,omitempty"` //nolint:modernize // the generator of OpenAPI knows no other
}

// NodeTemplate describes the nodes of a group.
type NodeTemplate struct {
	// Labels are given to each node when it joins.
	Labels map[string]string `json:"labels,omitempty"`
	// Taints are given to each node when it joins.
	// +listType=atomic
	Taints []corev1.Taint `json:"taints,omitempty"`
	// Allocatable is what pods can have of one machine. It counts while the group has no
	// node that shows it, and is needed then unless the provider tells.
	Allocatable corev1.ResourceList `json:"allocatable,omitempty"`
}

// ScaleDown says when the machines of a group go.
type ScaleDown struct {
	// Disabled keeps all machines that have joined.
	Disabled bool `json:"disabled,omitempty"`
	// UtilizationPercent is the share of a node that pods must request, of some resource, for
	// it to stay although they would fit elsewhere. Default: 50.
	UtilizationPercent *int32 `json:"utilizationPercent,omitempty"`
	// UnneededTime is how long a node must not have been needed. Default: 10m.
	UnneededTime *metav1.Duration `json:"unneededTime,omitempty"`
	// UnreadyTime is how long a node must not have been ready. Default: 20m.
	UnreadyTime *metav1.Duration `json:"unreadyTime,omitempty"`
}

// NodeGroupStatus is all that the autoscaler remembers of a group.
type NodeGroupStatus struct {
	// ObservedGeneration is that of the spec which this follows.
	ObservedGeneration int64 `json:"observedGeneration,omitempty"`
	// Size is the number of machines that are there or on their way.
	Size int32 `json:"size,omitempty"`
	// Ready is the number of machines that take pods.
	Ready int32 `json:"ready,omitempty"`
	// Machines are those that were asked for, and those that the provider has.
	// +listType=atomic
	Machines []Machine `json:"machines,omitempty"`
	// Failures counts the attempts in a row that have brought no machine.
	Failures int32 `json:"failures,omitempty"`
	// BackoffUntil is when the next attempt may be made after one has failed.
	BackoffUntil *metav1.Time `json:"backoffUntil,omitempty"`
	// Conditions has AbleToScaleUp, with the reason if the group cannot grow.
	// +listType=map
	// +listMapKey=type
	Conditions []metav1.Condition `json:"conditions,omitempty"`
}

// MachinePhase says where a machine is on its way into the mesh and out of it.
type MachinePhase string

// The phases.
const (
	MachineComing       MachinePhase = "Coming"       // asked for, and not ready yet
	MachineUnregistered MachinePhase = "Unregistered" // the provider has it, the mesh no node that is known to be it
	MachineReady        MachinePhase = "Ready"
	MachineUnready      MachinePhase = "Unready"
	MachineDraining     MachinePhase = "Draining" // its pods are evicted
	MachineLeaving      MachinePhase = "Leaving"  // it is taken out of the mesh
	MachineDeleting     MachinePhase = "Deleting" // the provider deletes it
)

// Machine is one machine of a group.
type Machine struct {
	// Name is that under which it was asked for, or else its ID.
	Name string `json:"name"`
	// ID is the provider's name for it, once the provider lists it.
	ID string `json:"id,omitempty"`
	// Node is the name of its node, once it has had one.
	Node string `json:"node,omitempty"`
	// Phase is Coming, Unregistered, Ready, Unready, Draining, Leaving or Deleting.
	Phase MachinePhase `json:"phase"`
	// Since is when the phase began.
	Since metav1.Time `json:"since"`
	// UnneededSince is since when its pods could do without it.
	UnneededSince *metav1.Time `json:"unneededSince,omitempty"`
	// Message says why it stays, or what it waits for.
	Message string `json:"message,omitempty"`
}

// NodeGroupList is a list of node groups.
//
// +k8s:deepcopy-gen:interfaces=k8s.io/apimachinery/pkg/runtime.Object
type NodeGroupList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata,omitempty"` //nolint:modernize // as all of Kubernetes' kinds have it

	Items []NodeGroup `json:"items"`
}
