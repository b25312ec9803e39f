package daemon

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strconv"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/role"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/network"
)

// checkClass refuses a joiner that asks for more than its token gives, and a worker without an engine.
func checkClass(req identity.JoinRequest, workerToken, hasEnoughFull bool) error {
	switch worker := identity.IsWorkerRequest(req.Requests); {
	case workerToken && !worker:
		return &refusal{code: http.StatusForbidden, message: "the token admits workers only", hint: "`skein token create` makes one for a full peer"}
	case worker && !workerToken && !hasEnoughFull:
		return &refusal{code: http.StatusForbidden, message: "the token is not a worker's", hint: "`skein token create --worker` makes one"}
	case worker && req.APIOnly:
		return &refusal{code: http.StatusBadRequest, message: "a worker runs pods: without an engine it has nothing to do"}
	}
	return nil
}

// countEnoughFull returns the number of full peers if further machines are to be workers, else 0.
// Those that are lost do not count.
func (s *joinServer) countEnoughFull(known []v1alpha1.Peer) int {
	enough, _ := strconv.Atoi(setting.Find(s.store.Local(), setting.FullPeers)) // Find has checked it
	if n := len(listFullPeers(slices.DeleteFunc(slices.Clone(known), s.isGone), "")); n >= enough {
		return n
	}
	return 0
}

// checkWorkerIdentity lets a worker have only a name and a server id that no other machine has,
// dead ones included: with the name it could read the Secrets of the pods that are bound there,
// with the server id pass for the other towards the pod network. By its key a machine is the one
// that has the name: a full peer that becomes a worker, or a worker to which the reply was lost.
func (s *joinServer) checkWorkerIdentity(ctx context.Context, req identity.JoinRequest, by identity.Joiner, known []v1alpha1.Peer) error {
	if err := identity.CheckWorkerName(req.Name); err != nil {
		return &refusal{code: http.StatusConflict, message: err.Error(), hint: "choose another with --name"}
	}
	if err := checkWorkerHasNoSAN(s.store.Local(), string(req.Name)); err != nil { // before the token is spent
		return err
	}
	taken := func() error {
		return &refusal{
			code: http.StatusConflict, message: fmt.Sprintf("worker %s: the cluster has a machine of that name or id", req.Name),
			hint: "choose another with --name; of a machine that is lost `skein remove` on a full peer frees the name",
		}
	}
	isOnRecord := false
	for _, p := range known {
		switch own := p.Spec.Fingerprint == by.Fingerprint; {
		case own && p.Name == string(req.Name):
			isOnRecord = true
		case own || p.Name == string(req.Name) || p.Spec.ServerID == string(req.ServerID):
			return taken()
		}
	}
	if !isOnRecord {
		_, err := s.client.CoreV1().Nodes().Get(ctx, string(req.Name), metav1.GetOptions{})
		switch {
		case err == nil:
			return taken()
		case !apierrors.IsNotFound(err):
			return fmt.Errorf("look for a node of the worker's name: %w", err)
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
func (s *joinServer) admitWorker(ctx context.Context, req identity.JoinRequest, by identity.Joiner, token string, known []v1alpha1.Peer) (*identity.JoinReply, error) {
	at := sourceOf(by)[0]
	if isTranslated(req, by.From) {
		ranges, err := claimPodCIDRs(ctx, s.store, s.settings.ClusterCIDRs, req.Name) // recordJoiner gets the same
		if err != nil {
			return nil, err
		}
		at = network.AddressBehindNAT(ranges)
	}
	bundle, err := s.signWorker(req.Name, req.ServerID, at, req.Requests[identity.UseWorker])
	if err != nil {
		return nil, err
	}
	req.Addresses, req.Declines = []netip.Addr{at}, role.All()
	peer, err := s.recordJoiner(ctx, req, by, known)
	if err != nil {
		return nil, err
	}
	if err := s.tokens.voidAdmissions(ctx, by.Fingerprint); err != nil {
		return nil, err
	}
	bundle.Settings, bundle.Peers = s.settingsFor(peer), listFullPeers(known, peer.Name)
	s.announceJoin(ctx, peer, token, by)
	return &identity.JoinReply{Worker: bundle}, nil
}

// storeWorker writes what the mesh's reply has for a worker to the data directory.
func storeWorker(r *datadir.Record, c Config, b identity.WorkerBundle, keys map[identity.Use][]byte) error {
	if err := datadir.MakePrivate(c.DataDir); err != nil {
		return err
	}
	w, err := c.keyringDir().PutWorker(b, keys[identity.UseWorker])
	if err != nil {
		return err
	}
	if r.Settings, err = datadir.DecodeSettings(b.Settings); err != nil {
		return err
	}
	if r.PodCIDRs, err = parsePrefixes(b.Settings[podCIDRSetting]); err != nil {
		return err
	}
	leaf, err := w.Pairs[identity.UseWorkerServer].Leaf()
	if err != nil {
		return err
	}
	r.Worker, r.Seeds = true, b.Peers
	r.BehindNAT = leaf.VerifyHostname(network.AddressBehindNAT(r.PodCIDRs).String()) == nil // the mesh has decided that
	c.adoptSettings(r.Settings)
	if err := datadir.WriteWorkerKubeconfig(c.machine(), w); err != nil {
		return err
	}
	return r.CreateFiles(c.machine(), c.Save)
}
