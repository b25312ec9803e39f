package v1alpha1

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// SchemeGroupVersion is mesh.skein.dev/v1alpha1.
var SchemeGroupVersion = schema.GroupVersion{Group: "mesh.skein.dev", Version: "v1alpha1"} //nolint:gochecknoglobals // Kubernetes' own form for API groups

// AddToScheme registers the group's kinds in s.
func AddToScheme(s *runtime.Scheme) error {
	s.AddKnownTypes(SchemeGroupVersion, &Peer{}, &PeerList{}, &AddressPool{}, &AddressPoolList{}, &NodeGroup{}, &NodeGroupList{})
	metav1.AddToGroupVersion(s, SchemeGroupVersion)
	return nil
}

// Class says how much a machine is trusted with.
type Class string

// The classes.
const (
	Full   Class = "Full"   // has the cluster's state and keys
	Worker Class = "Worker" // runs pods, and has nothing of both
)

// Peer is one machine of the mesh. Its name is the peer's and its Node's.
//
// +k8s:deepcopy-gen:interfaces=k8s.io/apimachinery/pkg/runtime.Object
type Peer struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"` //nolint:modernize // as all of Kubernetes' kinds have it

	Spec PeerSpec `json:"spec"`
}

// PeerSpec holds the address, the key and the roles of a peer.
type PeerSpec struct {
	// ServerID is the raft server id of the peer's data directory; a worker's is in no
	// raft configuration.
	ServerID string `json:"serverID"`
	// Class is Full for a peer with a replica, Worker for one without.
	Class Class `json:"class"`
	// Addresses are the IP addresses peers dial, the preferred one first.
	Addresses []string `json:"addresses"`
	// Port is the peer's one port, 6443 by default.
	Port int32 `json:"port"`
	// Fingerprint is the hex SHA-256 of the public key (SPKI) of the peer's certificate, or
	// of the worker's two.
	Fingerprint string `json:"fingerprint"`
	// Zone is the failure domain voters are spread over; may be empty.
	Zone string `json:"zone,omitempty"`
	// PodCIDRs are the ranges the peer gives pods addresses from, one per IP family.
	PodCIDRs []string `json:"podCIDRs,omitempty"`
	// MTU is that of the machine's link: no peer sends its pods larger packets. 0: not known.
	MTU int32 `json:"mtu,omitempty"`
	// WireGuardKey is the machine's public key in base64, in a mesh whose pods speak through WireGuard.
	WireGuardKey string `json:"wireGuardKey,omitempty"`
	// Leaving is set by the peer's goodbye: the store leader then removes it from raft.
	Leaving bool `json:"leaving,omitempty"`
	// APIOnly says that the peer runs no pods and registers no Node.
	APIOnly bool `json:"apiOnly,omitempty"`
	// Declines are the roles that the peer never holds: scheduler, controllers.
	// +listType=set
	Declines []string `json:"declines,omitempty"`
}

// PeerList is a list of peers.
//
// +k8s:deepcopy-gen:interfaces=k8s.io/apimachinery/pkg/runtime.Object
type PeerList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata,omitempty"` //nolint:modernize // as all of Kubernetes' kinds have it

	Items []Peer `json:"items"`
}

// AddressPool has addresses that Services of type LoadBalancer get, and at which peers answer
// clients outside of the cluster.
//
// +k8s:deepcopy-gen:interfaces=k8s.io/apimachinery/pkg/runtime.Object
type AddressPool struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"` //nolint:modernize // as all of Kubernetes' kinds have it

	Spec AddressPoolSpec `json:"spec"`
}

// AddressPoolSpec says which addresses there are, and for whom.
type AddressPoolSpec struct {
	// Addresses are prefixes like 192.0.2.64/28 and ranges like 192.0.2.10-192.0.2.20, of IPv4
	// and IPv6. No machine may have one of them.
	// +listType=set
	Addresses []string `json:"addresses"`
	// AutoAssign gives addresses of the pool also to Services that do not name it. Default: true.
	AutoAssign *bool `json:"autoAssign,omitempty"`
	// Namespaces are those whose Services may have addresses of the pool; empty: all.
	// +listType=set
	Namespaces []string `json:"namespaces,omitempty"`
	// NodeSelector has labels of the machines that may answer for the addresses, if not all
	// are in their network.
	NodeSelector map[string]string `json:"nodeSelector,omitempty"`
}

// AddressPoolList is a list of pools.
//
// +k8s:deepcopy-gen:interfaces=k8s.io/apimachinery/pkg/runtime.Object
type AddressPoolList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata,omitempty"` //nolint:modernize // as all of Kubernetes' kinds have it

	Items []AddressPool `json:"items"`
}
