package status

import (
	"net/netip"
	"time"
)

// Links are the meshes to which this one is linked, as the answering peer sees them.
type Links struct {
	// Name is this mesh's in the cluster set; empty before its first link.
	Name  string `json:"name,omitempty"`
	Links []Link `json:"links"`
}

// LinkState says whether a link carries anything.
type LinkState string

// The states of a link.
const (
	LinkConnected   LinkState = "Connected"
	LinkNoQuorum    LinkState = "NoQuorum"    // its pods are reached, but nothing can be written there
	LinkUnreachable LinkState = "Unreachable" // no peer of this mesh is connected to one of that
	LinkInvited     LinkState = "Invited"     // its token has not been used
	LinkExpired     LinkState = "Expired"     // and cannot be any more
	LinkSuspended   LinkState = "Suspended"   // this mesh was made of a backup of one that had the link
)

// Link is one linked mesh.
type Link struct {
	Name  string    `json:"name"`
	State LinkState `json:"state"`
	// Since is when the answering peer saw the mesh come or go.
	Since time.Time `json:"since,omitzero"`
	// Pods are its ranges for pods.
	Pods []netip.Prefix `json:"pods"`
	// Machines counts its peers, Alive those that answer, by its own account.
	Machines int `json:"machines,omitempty"`
	Alive    int `json:"alive,omitempty"`
	// Gateways are the peers of this mesh that are connected to one of that.
	Gateways []string `json:"gateways,omitempty"`
	// Users says that this mesh makes certificates for the users of that.
	Users bool `json:"users,omitempty"`
	// Trouble is nil if the link is connected or invited.
	Trouble *Trouble `json:"trouble,omitempty"`
}
