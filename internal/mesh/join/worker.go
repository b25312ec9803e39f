package join

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/role"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/mesh/apinames"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/mesh/wire"
	"skein.dev/skein/network"
)

// checkClass refuses a joiner that asks for more than its token gives, and a worker without an engine.
func checkClass(req identity.JoinRequest, workerToken, hasEnoughFull bool) error {
	switch worker := identity.IsWorkerRequest(req.Requests); {
	case workerToken && !worker:
		return &wire.Refusal{Code: http.StatusForbidden, Message: "the token admits workers only", Hint: "`skein token create` creates one for a full peer"}
	case worker && !workerToken && !hasEnoughFull:
		return &wire.Refusal{Code: http.StatusForbidden, Message: "the token is not a worker token", Hint: "`skein token create --worker` creates one"}
	case worker && req.APIOnly:
		return &wire.Refusal{Code: http.StatusBadRequest, Message: "a worker only runs pods, so it needs an engine"}
	}
	return nil
}

// countEnoughFull returns the number of full peers if further machines are to be workers, else 0.
// Those that are lost do not count.
func (s *Server) countEnoughFull(known []v1alpha1.Peer) int {
	enough, _ := strconv.Atoi(setting.Find(s.Store.Local(), setting.FullPeers)) // Find has checked it
	if n := len(roster.ListFullPeers(slices.DeleteFunc(slices.Clone(known), s.isGone), "")); n >= enough {
		return n
	}
	return 0
}

// checkWorkerIdentity lets a worker have only a name and a server id that no other machine has,
// dead ones included: with the name it could read the Secrets of the pods that are bound there,
// with the server id pass for the other towards the pod network. By its key a machine is the one
// that has the name: a full peer that becomes a worker, or a worker to which the reply was lost.
func (s *Server) checkWorkerIdentity(ctx context.Context, req identity.JoinRequest, by identity.Joiner, known []v1alpha1.Peer) error {
	if err := identity.CheckWorkerName(req.Name); err != nil {
		return &wire.Refusal{Code: http.StatusConflict, Message: err.Error(), Hint: "choose another name with --name"}
	}
	if err := apinames.CheckWorkerHasNoSAN(s.Store.Local(), string(req.Name)); err != nil { // before the token is spent
		return err
	}
	taken := func() error {
		return &wire.Refusal{
			Code: http.StatusConflict, Message: fmt.Sprintf("worker %s: the cluster already has a machine with that name or id", req.Name),
			Hint: "choose another name with --name; if that machine is lost, `skein remove` on a full peer frees its name",
		}
	}
	recorded := false
	for _, p := range known {
		switch own := p.Spec.Fingerprint == by.Fingerprint; {
		case own && p.Name == string(req.Name):
			recorded = true
		case own || p.Name == string(req.Name) || p.Spec.ServerID == string(req.ServerID):
			return taken()
		}
	}
	if !recorded {
		_, err := s.Client.CoreV1().Nodes().Get(ctx, string(req.Name), metav1.GetOptions{})
		switch {
		case err == nil:
			return taken()
		case !apierrors.IsNotFound(err):
			return fmt.Errorf("look for a node with the worker's name: %w", err)
		}
	}
	req.Addresses = sourceOf(by)
	return s.checkAddresses(req, known)
}

// sourceOf returns the address that a joiner comes from.
func sourceOf(by identity.Joiner) []netip.Addr {
	at, _ := netip.ParseAddr(by.From) // the server's own word
	return []netip.Addr{at.Unmap()}
}

// admitWorker is the rest of admitJoiner for a worker, which gets certificates and no key.
func (s *Server) admitWorker(ctx context.Context, req identity.JoinRequest, by identity.Joiner, token string, known []v1alpha1.Peer) (*identity.JoinReply, error) {
	at := sourceOf(by)[0]
	if isTranslated(req, by.From) {
		ranges, err := roster.ClaimPodCIDRs(ctx, s.Store, s.Settings.ClusterCIDRs, req.Name) // recordJoiner gets the same
		if err != nil {
			return nil, err
		}
		at = network.AddressBehindNAT(ranges)
	}
	bundle, err := s.SignWorker(req.Name, req.ServerID, at, req.Requests[identity.UseWorker])
	if err != nil {
		return nil, err
	}
	req.Addresses, req.Declines = []netip.Addr{at}, role.All()
	peer, err := s.recordJoiner(ctx, req, by, known)
	if err != nil {
		return nil, err
	}
	if err := s.Tokens.voidAdmissions(ctx, by.Fingerprint); err != nil {
		return nil, err
	}
	bundle.Settings, bundle.Peers = s.settingsFor(peer), roster.ListFullPeers(known, peer.Name)
	s.announceJoin(ctx, peer, token, by)
	return &identity.JoinReply{Worker: bundle}, nil
}

// storeWorker writes what the mesh's reply has for a worker to the data directory.
func storeWorker(r *datadir.Record, c Applicant, b identity.WorkerBundle, keys map[identity.Use][]byte) error {
	if err := datadir.MakePrivate(c.DataDir); err != nil {
		return err
	}
	w, err := c.Keys().PutWorker(b, keys[identity.UseWorker])
	if err != nil {
		return err
	}
	if r.Settings, err = datadir.DecodeSettings(b.Settings); err != nil {
		return err
	}
	if r.PodCIDRs, err = roster.ParsePrefixes(b.Settings[roster.PodCIDRSetting]); err != nil {
		return err
	}
	leaf, err := w.Pairs[identity.UseWorkerServer].Leaf()
	if err != nil {
		return err
	}
	r.Worker, r.Seeds = true, b.Peers
	r.BehindNAT = leaf.VerifyHostname(network.AddressBehindNAT(r.PodCIDRs).String()) == nil // the mesh has decided that
	if err := datadir.WriteWorkerKubeconfig(c.Machine, w); err != nil {
		return err
	}
	return r.CreateFiles(c.Machine, func() error { return c.SaveConfig(c.Machine, r.Settings) })
}

// SignWorker makes the certificates of a worker. They name the one address that is proven to
// be its own: with another it could pass for a server of somebody else.
func (s *Server) SignWorker(name member.Name, id member.ServerID, at netip.Addr, request []byte) (*identity.WorkerBundle, error) {
	if slices.ContainsFunc(s.Settings.ServiceCIDRs, func(r netip.Prefix) bool { return r.Contains(at) }) {
		return nil, &wire.Refusal{Code: http.StatusForbidden, Message: fmt.Sprintf("worker %s connects from %s, which is a Service address", name, at)}
	}
	if err := apinames.CheckWorkerHasNoSAN(s.Store.Local(), string(name), at.String()); err != nil {
		return nil, err
	}
	b, err := s.Keyring.Load().SignWorker(identity.Machine{Name: name, ServerID: id, Addresses: []netip.Addr{at}}, request, time.Now())
	if err != nil {
		return nil, &wire.Refusal{Code: http.StatusBadRequest, Message: err.Error()}
	}
	return &b, nil
}
