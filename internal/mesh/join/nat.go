package join

import (
	"fmt"
	"net/http"
	"net/netip"
	"slices"

	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/mesh/wire"
	"skein.dev/skein/network"
)

// A worker behind NAT goes by its address in the WireGuard tunnel: in its Peer, its Node and its
// certificate. So whatever dials a worker needs to know nothing of NAT (docs/decisions/0040-nat.md).

// isTranslated reports whether a joiner comes from another address than those that it names.
func isTranslated(req identity.JoinRequest, from string) bool {
	at, _ := netip.ParseAddr(from) // the server's own word
	return !slices.Contains(req.Addresses, at.Unmap())
}

// checkNAT refuses a worker behind NAT where there is no WireGuard, and one that is to become a full peer.
func checkNAT(s datadir.Settings, req identity.JoinRequest, by identity.Joiner, known []v1alpha1.Peer) error {
	switch {
	case !isTranslated(req, by.From):
	case by.Worker && s.Overlay != string(network.OverlayWireGuard):
		return &wire.Refusal{
			Code: http.StatusBadRequest, Message: fmt.Sprintf("the worker advertises the address %s but connects from %s", req.Addresses, by.From),
			Hint: "pass that address with --address; a worker can be behind NAT only in a cluster created with --overlay=wireguard",
		}
	case !by.Worker && slices.ContainsFunc(known, func(p v1alpha1.Peer) bool { return p.Spec.Fingerprint == by.Fingerprint && roster.IsBehindNAT(&p) }):
		return refuseFullBehindNAT(req, by.From)
	}
	return nil
}

func refuseFullBehindNAT(req identity.JoinRequest, from string) error {
	return &wire.Refusal{
		Code:    http.StatusPreconditionFailed,
		Message: fmt.Sprintf("%s has the address %s but connects from %s: a full peer cannot be behind NAT", req.Name, req.Addresses[0], from),
		Hint:    "use --address to specify an address that the others can reach; a worker can be behind NAT in a cluster created with --overlay=wireguard",
	}
}
