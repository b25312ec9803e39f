package join

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/role"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/mesh/wire"
)

// checkAdmission refuses a joiner that cannot be admitted as it asks to be. Nothing has
// been signed, written or told then.
func (s *Server) checkAdmission(ctx context.Context, req identity.JoinRequest, token identity.Token, from string, known []v1alpha1.Peer) (identity.Joiner, error) {
	by := identity.Joiner{Name: req.Name, At: time.Now().UTC().Truncate(time.Second), Worker: identity.IsWorkerRequest(req.Requests)}
	by.From, _, _ = net.SplitHostPort(from)
	var err error
	if by.Fingerprint, err = identity.RequestFingerprint(req.Requests); err != nil {
		return by, &wire.Refusal{Code: http.StatusBadRequest, Message: err.Error()}
	}
	record, _, err := s.Tokens.findRecord(ctx, token)
	if err == nil {
		_, err = record.Admit(by)
	}
	if err == nil && record.HasAdmitted(by) {
		err = s.checkNotRemoved(ctx, by)
	}
	if err != nil {
		return by, refuseToken(err)
	}
	if knows := max(req.FeatureLevel, 1); knows < s.UsedLevel() {
		return by, &wire.Refusal{
			Code:    http.StatusPreconditionFailed,
			Message: fmt.Sprintf("the binary on %s is too old: the cluster uses feature level %d, but it supports only %d", req.Name, s.UsedLevel(), knows),
			Hint:    "install the version that `skein status` shows there",
		}
	}
	if err := checkClass(req, record.Worker, s.countEnoughFull(known) > 0); err != nil {
		return by, err
	}
	if err := errors.Join(checkJoinRequest(req), checkReach(s.Settings, req.Addresses, by.From)); err != nil {
		return by, &wire.Refusal{Code: http.StatusBadRequest, Message: err.Error()}
	}
	if err := checkNAT(s.Settings, req, by, known); err != nil {
		return by, err
	}
	if witness, _ := roster.ReadWitness(s.Store.Local(), s.Keyring.Load().Cluster); witness.Name == req.Name {
		return by, &wire.Refusal{
			Code: http.StatusConflict, Message: fmt.Sprintf("peer %s: the cluster already has a witness with that name", req.Name),
			Hint: fmt.Sprintf("choose another name with --name, or run `skein remove %s` first", req.Name),
		}
	}
	if by.Worker {
		return by, s.checkWorkerIdentity(ctx, req, by, known)
	}
	if err := s.checkName(req, by, known); err != nil {
		return by, err
	}
	return by, s.checkAddresses(req, known)
}

// checkNotRemoved refuses a machine that was on record and is no more. It was admitted with its
// token before, and may ask again at no cost, but only for a reply that was lost: else whoever was
// removed would come back with a token that has no uses left.
func (s *Server) checkNotRemoved(ctx context.Context, by identity.Joiner) error {
	known, err := roster.KnowsPeer(ctx, s.Store, by.Fingerprint)
	if err != nil || !known {
		return err
	}
	is, err := roster.IsOnRecord(ctx, s.Peers, by.Fingerprint)
	if err == nil && !is {
		return fmt.Errorf("%w by %s, which has since been removed from the cluster", identity.ErrTokenUsed, by.Name)
	}
	return err
}

func refuseToken(err error) error {
	if errors.Is(err, identity.ErrTokenWrong) || errors.Is(err, identity.ErrTokenExpired) || errors.Is(err, identity.ErrTokenUsed) {
		return &wire.Refusal{
			Code: http.StatusUnauthorized, Message: err.Error(),
			Hint: "create a new one on any peer with `skein token create`",
		}
	}
	return err
}

func checkJoinRequest(req identity.JoinRequest) error {
	if errs := validation.IsDNS1123Subdomain(string(req.Name)); len(errs) > 0 {
		return fmt.Errorf("peer name %q: %s", req.Name, errs[0])
	}
	if req.ServerID == "" || len(req.Addresses) == 0 {
		return errors.New("join request lacks the server id or the addresses")
	}
	if req.ServerID.IsWitness() {
		return fmt.Errorf("server id %s: it belongs to a witness", req.ServerID)
	}
	if req.Port < 1 || req.Port > 65535 {
		return fmt.Errorf("port %d: must be between 1 and 65535", req.Port)
	}
	return checkDeclines(req.Declines)
}

// checkDeclines lets a joiner decline only roles that there are.
func checkDeclines(names []role.Name) error {
	for i, n := range names {
		if !slices.Contains(role.All(), n) || slices.Contains(names[:i], n) {
			return fmt.Errorf("cannot decline role %q: it is unknown or listed twice", n)
		}
	}
	return nil
}

// checkReach refuses addresses at which no other machine can be. Peers dial those that
// a joiner names: it could have them call what listens only for themselves, such as
// the services of this machine or a cloud's metadata. The address that the request
// comes from is the joiner's, whatever it is, and so are all loopback addresses if it
// runs on this machine.
func checkReach(s datadir.Settings, addresses []netip.Addr, from string) error {
	asking, _ := netip.ParseAddr(from)
	asking = asking.Unmap().WithZone("")
	for _, a := range addresses {
		bare := a.Unmap().WithZone("")
		if bare.IsValid() && (bare == asking || bare.IsLoopback() && asking.IsLoopback()) {
			continue
		}
		if !bare.IsGlobalUnicast() {
			return fmt.Errorf("address %s: no other machine can reach a peer there", a)
		}
		for _, r := range slices.Concat(s.ClusterCIDRs, s.ServiceCIDRs) {
			if r.Contains(bare) {
				return fmt.Errorf("address %s: it is in %s, the cluster's own range for pods or Services", a, r)
			}
		}
	}
	return nil
}

// joinGrace is the time in which an admitted machine must start. After that its name
// can be given to another one.
const joinGrace = 2 * time.Minute

// checkName lets a name be taken again only from a peer that is dead or gone, or by the machine
// that has it: a worker that becomes a full peer has the key that is on record.
func (s *Server) checkName(req identity.JoinRequest, by identity.Joiner, known []v1alpha1.Peer) error {
	i := slices.IndexFunc(known, func(p v1alpha1.Peer) bool { return p.Name == string(req.Name) })
	if i < 0 || known[i].Spec.ServerID == string(req.ServerID) || known[i].Spec.Fingerprint == by.Fingerprint || s.isGone(known[i]) {
		return nil
	}
	return refuseName(string(req.Name))
}

// isGone says that what a peer on record had is another's to take.
func (s *Server) isGone(p v1alpha1.Peer) bool {
	if p.Spec.Leaving {
		return true
	}
	joined, err := time.Parse(time.RFC3339, p.Annotations[roster.JoinedAt])
	if err == nil && time.Since(joined) <= joinGrace {
		return false
	}
	return slices.ContainsFunc(s.View.Peers(), func(m member.Peer) bool {
		return string(m.Name) == p.Name && (m.State == member.Dead || m.State == member.Left)
	})
}

// checkAddresses refuses an address that another peer has: connections to one of the two
// would reach the other. Peers without pods may share one, each
// with ports of its own.
func (s *Server) checkAddresses(req identity.JoinRequest, known []v1alpha1.Peer) error {
	if vip := setting.FindVIP(s.Store.Local()); vip.IsValid() && slices.Contains(req.Addresses, vip) {
		return &wire.Refusal{Code: http.StatusConflict, Message: fmt.Sprintf("address %s: it is the virtual address of the API", vip), Hint: "give the machine another address"}
	}
	for _, p := range known {
		if p.Name == string(req.Name) || p.Spec.ServerID == string(req.ServerID) {
			continue
		}
		apart := p.Spec.Port != req.Port && (p.Spec.APIOnly || req.APIOnly)
		for _, a := range roster.ParseAddrs(p.Spec.Addresses) {
			if slices.Contains(req.Addresses, a) && !apart && !s.isGone(p) {
				return &wire.Refusal{
					Code: http.StatusConflict, Message: fmt.Sprintf("address %s: the peer %s already uses it", a, p.Name),
					Hint: "use --address to choose another one that the other machines can reach",
				}
			}
		}
	}
	return nil
}

func refuseName(name string) error {
	return &wire.Refusal{
		Code: http.StatusConflict, Message: fmt.Sprintf("peer %s: the cluster already has a peer with that name", name),
		Hint: "choose another name with --name, or wait until the old peer is reported dead",
	}
}
