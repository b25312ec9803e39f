// Package clusterset has what several rooms must agree on about linked meshes: the names of the
// Multi-Cluster Services API (KEP-1645), the spread of a Deployment, and the messages of [Path].
//
// Its invariant: the names and the JSON forms are promises to users and programs.
package clusterset

import (
	"crypto/sha256"
	"encoding/hex"
	"net/netip"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	mcs "sigs.k8s.io/mcs-api/pkg/apis/v1beta1"
)

// Domain is the DNS zone of imported Services.
const Domain = "clusterset.local."

// DerivedPrefix begins the name of every derived Service.
const DerivedPrefix = "derived-"

// DeriveName returns the name of the Service that carries the ServiceImport of that name: it has the
// import's address and the EndpointSlices of all clusters, so that proxies need know nothing of imports.
func DeriveName(imported string) string { return DerivedPrefix + HashNames(imported) }

// HashNames returns 12 characters that stand for the names, for use in an object's name.
func HashNames(names ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(names, "/")))
	return hex.EncodeToString(sum[:6])
}

// FindImport returns the name of the ServiceImport that svc is derived from, "" if it is an ordinary Service.
func FindImport(svc *corev1.Service) string {
	if name := svc.Labels[mcs.LabelServiceName]; name != "" && svc.Name == DeriveName(name) {
		return name
	}
	return ""
}

// The API paths of links. All but a GET of Path are for administrators.
const (
	// Path answers GET with a [status.Links], POST of an [Addition] with the same, and DELETE with ?name=NAME.
	Path = "/mesh/v1/links"
	// TokenPath answers POST of an [Invitation] with a [Token].
	TokenPath = Path + "/token"
	// ResumePath takes a POST without a body: a mesh that was made of a backup takes up its links.
	ResumePath = Path + "/resume"
	// UserPath answers POST of a [UserRequest] with a [UserAccess].
	UserPath = Path + "/user"
)

// Invitation asks for a token with which another mesh links itself to this one.
type Invitation struct {
	// Name is what that mesh is called in the cluster set: a DNS label.
	Name string `json:"name"`
	// Pods are its ranges for pods, all of them.
	Pods []netip.Prefix `json:"pods"`
	// Addresses are where it reaches peers of this mesh, beside their own addresses.
	Addresses []netip.AddrPort `json:"addresses,omitempty"`
	// TTL is for how long the token can be used.
	TTL time.Duration `json:"ttl"`
	// Users lets that mesh have certificates made for its users; see [UserRequest].
	Users bool `json:"users,omitempty"`
}

// Token is good for one link.
type Token struct {
	Token string `json:"token"`
}

// Addition links this mesh to the one that has made the token.
type Addition struct {
	// Name is what that mesh is called in the cluster set.
	Name  string `json:"name"`
	Token string `json:"token"`
	// Pods bounds that mesh's ranges. The token names them, and its maker could have any address routed to him.
	Pods []netip.Prefix `json:"pods"`
	// Users is as in an [Invitation].
	Users bool `json:"users,omitempty"`
}

// UserRequest asks a linked mesh for a client certificate. There the user is "link:CLUSTER:USER" in the
// group "link:CLUSTER", where CLUSTER is the mesh that asks, and has the roles that are bound to these.
type UserRequest struct {
	Link string `json:"link"`
	User string `json:"user"`
	// PublicKey is in PKIX form, DER.
	PublicKey []byte        `json:"publicKey"`
	TTL       time.Duration `json:"ttl"`
}

// UserAccess has all that a kubeconfig needs of a linked mesh but the user's key.
type UserAccess struct {
	// User is the name in the certificate.
	User string `json:"user"`
	// CA and Chain are in PEM.
	CA    []byte `json:"ca"`
	Chain []byte `json:"chain"`
	// Address is one at which the mesh that asked has reached the API's port, if it has.
	Address netip.AddrPort `json:"address"`
}
