package join

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/store"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/mesh/wire"
)

// ReadmitPath serves peers that are not on record, or were left out of a recovery, behind
// authorization. GET tells the mesh's incarnation, with a fingerprint also whether it has
// known that peer; POST records the peer again.
const ReadmitPath = "/mesh/v1/readmit"

// KnownReply answers whether the mesh has known a peer.
type KnownReply struct {
	Known   bool             `json:"known"`
	Cluster identity.Cluster `json:"cluster"`
}

// ServeReadmission serves [ReadmitPath].
func (s *Server) ServeReadmission(w http.ResponseWriter, r *http.Request) {
	reply, err := s.answerReadmission(r)
	wire.WriteReply(s.Log, w, r, reply, err)
}

func (s *Server) answerReadmission(r *http.Request) (any, error) {
	reply := KnownReply{Cluster: s.Keyring.Load().Cluster}
	if fingerprint := r.URL.Query().Get("fingerprint"); r.Method == http.MethodGet {
		if fingerprint == "" {
			return reply, nil // it needs no quorum
		}
		var err error
		reply.Known, err = roster.KnowsPeer(r.Context(), s.Store, fingerprint)
		return reply, err
	}
	if r.Method != http.MethodPost {
		return nil, &wire.Refusal{Code: http.StatusMethodNotAllowed, Message: "only GET and POST are allowed"}
	}
	p := &v1alpha1.Peer{}
	if err := wire.ReadBody(nil, r, p); err != nil {
		return nil, &wire.Refusal{Code: http.StatusBadRequest, Message: "request is malformed: " + err.Error()}
	}
	reply.Known = true
	return reply, s.recordAgain(r.Context(), p)
}

// recordAgain records a peer that the mesh has forgotten as it was, unless others have its
// name, its address or its pod ranges by now: the pods there keep their addresses.
func (s *Server) recordAgain(ctx context.Context, p *v1alpha1.Peer) error {
	known, err := s.listPeers(ctx)
	if err != nil {
		return err
	}
	same := func(k v1alpha1.Peer) bool { return k.Name == p.Name }
	if i := slices.IndexFunc(known.Items, same); i >= 0 {
		if known.Items[i].Spec.Fingerprint == p.Spec.Fingerprint {
			return nil // it asks again
		}
		return refuseName(p.Name)
	}
	removed, err := roster.KnowsPeer(ctx, s.Store, p.Spec.Fingerprint)
	if err != nil {
		return err
	}
	if removed {
		return &wire.Refusal{Code: http.StatusConflict, Message: fmt.Sprintf("peer %s was removed from the cluster", p.Name)}
	}
	req := identity.JoinRequest{
		Name: member.Name(p.Name), ServerID: member.ServerID(p.Spec.ServerID), Addresses: roster.ParseAddrs(p.Spec.Addresses),
		Port: p.Spec.Port, APIOnly: p.Spec.APIOnly,
	}
	if err := s.checkAddresses(req, known.Items); err != nil {
		return err
	}
	if !p.Spec.APIOnly {
		if err := reclaimPodCIDRs(ctx, s.Store, s.Settings.ClusterCIDRs, req.Name, roster.ParseValidPrefixes(p.Spec.PodCIDRs)); err != nil {
			return err
		}
	}
	if err := s.writePeer(ctx, roster.NewPeer(req.Name, p.Spec), known.Items); err != nil {
		return err
	}
	s.Log.InfoContext(ctx, "readmitted a peer whose join record was lost", "peer", p.Name, "serverId", p.Spec.ServerID)
	return roster.RememberPeer(ctx, s.Store, req.Name, p.Spec.Fingerprint)
}

// reclaimPodCIDRs claims the pod ranges that a peer already uses.
func reclaimPodCIDRs(ctx context.Context, s store.Store, cluster []netip.Prefix, name member.Name, used []netip.Prefix) error {
	got, err := roster.ClaimPodCIDRs(ctx, s, cluster, name, used...)
	if err != nil {
		return err
	}
	if !slices.Equal(got, used) {
		return errors.Join(
			&wire.Refusal{Code: http.StatusConflict, Message: fmt.Sprintf("the pod ranges %v of %s now belong to another peer", used, name)},
			roster.ReleasePodCIDRs(ctx, s, name),
		)
	}
	return nil
}
