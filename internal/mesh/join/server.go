package join

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/api/store"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/mesh/keys"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/mesh/wire"
)

const (
	// maxJoins is how many requests to join are looked at at the same time.
	maxJoins = 64
	// joinRead is how long a joiner may take to say what it wants.
	joinRead = 5 * time.Second
)

// Config has what a [Server] goes by.
type Config struct {
	Self     member.Name
	Keyring  *keys.Keyring
	Settings datadir.Settings
	Store    store.Store
	// UsedLevel returns the feature level of the store that the mesh uses.
	UsedLevel func() uint32
	Tokens    *Tokens
	Client    kubernetes.Interface // for Nodes and events
	Peers     roster.Client
	View      member.View
	Log       *slog.Logger
}

// Server admits new peers: it checks the token, gives the peer its ranges
// and its record, and only then hands out its certificates.
type Server struct {
	Config
	slots chan struct{} // of maxJoins
}

// NewServer returns a full peer's side of a join.
func NewServer(c Config) *Server { return &Server{Config: c, slots: make(chan struct{}, maxJoins)} }

// ServeHTTP serves identity.JoinPath.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.serveJoiner(w, r, func(token identity.Token) (any, error) {
		if token.Witness {
			return nil, &wire.Refusal{Code: http.StatusForbidden, Message: "the token is a witness token", Hint: "it is for `skein witness`; `skein token create` creates one for a peer"}
		}
		var req identity.JoinRequest
		if err := readJoinRequest(w, r, &req); err != nil {
			return nil, &wire.Refusal{Code: http.StatusBadRequest, Message: "join request is malformed: " + err.Error()}
		}
		if req.Callback != nil {
			return s.checkJoiner(r.Context(), req, token, r.RemoteAddr)
		}
		return s.admitJoiner(r.Context(), req, token, r.RemoteAddr)
	})
}

// serveJoiner replies with what admit returns, if r has a token that is good.
func (s *Server) serveJoiner(w http.ResponseWriter, r *http.Request, admit func(identity.Token) (any, error)) {
	reply, err := s.askWithToken(r, admit)
	wire.WriteReply(s.Log, w, r, reply, err)
}

func (s *Server) askWithToken(r *http.Request, admit func(identity.Token) (any, error)) (any, error) {
	if r.Method != http.MethodPost {
		return nil, &wire.Refusal{Code: http.StatusMethodNotAllowed, Message: "only POST is allowed"}
	}
	select {
	case s.slots <- struct{}{}:
		defer func() { <-s.slots }()
	default:
		return nil, &wire.Refusal{Code: http.StatusServiceUnavailable, Message: "too many machines are joining at the same time", Hint: "try again in a moment"}
	}
	token, err := s.checkToken(r)
	if err != nil {
		return nil, err
	}
	if keys.IsTheftHandled(s.Store.Local()) {
		return nil, &wire.Refusal{Code: http.StatusServiceUnavailable, Message: "all keys of the cluster are being replaced after a compromise", Hint: "create a new token when that is done"}
	}
	return admit(token)
}

// checkToken returns the token in r if it is valid. Without one the body is not read.
func (s *Server) checkToken(r *http.Request) (identity.Token, error) {
	text, _ := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	token, err := identity.ParseToken(text)
	if err != nil {
		return token, &wire.Refusal{Code: http.StatusUnauthorized, Message: err.Error()}
	}
	if err := s.Keyring.Load().CheckCluster(token); err != nil {
		return token, &wire.Refusal{Code: http.StatusUnauthorized, Message: err.Error()}
	}
	ctx, cancel := context.WithTimeout(r.Context(), joinRead)
	defer cancel()
	_, _, err = s.Tokens.findRecord(ctx, token)
	return token, refuseToken(err)
}

func readJoinRequest(w http.ResponseWriter, r *http.Request, req any) error {
	// Not every ResponseWriter of a test has deadlines; those of the server do.
	c := http.NewResponseController(w)
	_ = c.SetReadDeadline(time.Now().Add(joinRead))
	defer func() { _ = c.SetReadDeadline(time.Time{}) }()
	return wire.ReadBody(w, r, req)
}

func (s *Server) admitJoiner(ctx context.Context, req identity.JoinRequest, token identity.Token, from string) (*identity.JoinReply, error) {
	known, err := s.listPeers(ctx)
	if err != nil {
		return nil, err
	}
	by, err := s.checkAdmission(ctx, req, token, from, known.Items)
	if err != nil {
		return nil, err
	}
	if err := s.Tokens.spendUse(ctx, token, by); err != nil { // spends one use
		return nil, refuseToken(err)
	}
	if identity.IsWorkerRequest(req.Requests) {
		return s.admitWorker(ctx, req, by, token.ID, known.Items)
	}
	m := identity.Machine{
		Name: req.Name, ServerID: req.ServerID, Addresses: req.Addresses,
		ServiceIPs: s.Settings.APIAddresses(), Domain: s.Settings.ClusterDomain,
	}
	chains, err := s.Keyring.Load().SignJoin(m, req.Requests, time.Now())
	if err != nil {
		return nil, &wire.Refusal{Code: http.StatusBadRequest, Message: err.Error()}
	}
	peer, err := s.recordJoiner(ctx, req, by, known.Items)
	if err != nil {
		return nil, err
	}
	ring, err := s.Keyring.Shareable(s.Store.Local())
	if err != nil {
		return nil, err
	}
	bundle, err := ring.Bundle()
	if err != nil {
		return nil, err
	}
	bundle.Certificates = chains
	bundle.Settings, bundle.Peers = s.settingsFor(peer), roster.ListFullPeers(known.Items, peer.Name)
	s.announceJoin(ctx, peer, token.ID, by)
	return &identity.JoinReply{Bundle: bundle}, nil
}

// recordJoiner gives an admitted machine its range of pod addresses and puts it on record.
func (s *Server) recordJoiner(ctx context.Context, req identity.JoinRequest, by identity.Joiner, known []v1alpha1.Peer) (*v1alpha1.Peer, error) {
	var ranges []netip.Prefix
	var err error
	if !req.APIOnly {
		if ranges, err = roster.ClaimPodCIDRs(ctx, s.Store, s.Settings.ClusterCIDRs, req.Name); err != nil {
			return nil, err
		}
	}
	spec := v1alpha1.PeerSpec{
		ServerID: string(req.ServerID), Class: v1alpha1.Full, Addresses: roster.FormatAll(req.Addresses), Port: req.Port,
		Fingerprint: by.Fingerprint, Zone: req.Zone, PodCIDRs: roster.FormatAll(ranges), APIOnly: req.APIOnly, Declines: roster.RoleNames(req.Declines),
	}
	if identity.IsWorkerRequest(req.Requests) {
		spec.Class = v1alpha1.Worker
	}
	peer := roster.NewPeer(req.Name, spec)
	peer.Annotations = map[string]string{roster.JoinedAt: time.Now().UTC().Format(time.RFC3339)}
	if err := s.writePeer(ctx, peer, known); err != nil {
		return nil, err
	}
	return peer, roster.RememberPeer(ctx, s.Store, req.Name, by.Fingerprint)
}

// settingsFor returns the cluster-wide settings and the peer's own range of pod addresses.
func (s *Server) settingsFor(p *v1alpha1.Peer) map[string]string {
	all := s.Settings.Encode()
	all[roster.PodCIDRSetting] = strings.Join(p.Spec.PodCIDRs, ",")
	return all
}

// foundedWithin bounds the wait for the first peer's own record in a new cluster.
const foundedWithin = 10 * time.Second

// listPeers returns the peers on record. In a new cluster there are none for a
// moment: a peer admitted then would get the pod range of the first one.
func (s *Server) listPeers(ctx context.Context) (*v1alpha1.PeerList, error) {
	ctx, cancel := context.WithTimeout(ctx, foundedWithin)
	defer cancel()
	for {
		known, err := s.Peers.List(ctx, metav1.ListOptions{})
		if err != nil {
			return nil, fmt.Errorf("list peers: %w", err)
		}
		if len(known.Items) > 0 {
			return known, nil
		}
		if err := sleep.For(ctx, 50*time.Millisecond); err != nil {
			return nil, fmt.Errorf("wait for the first peer's record: %w", err)
		}
	}
}

// writePeer puts p on record. It replaces the record of another server only if
// checkName has decided about that one, which is among known: of machines with
// one name that join at the same time one is admitted.
func (s *Server) writePeer(ctx context.Context, p *v1alpha1.Peer, known []v1alpha1.Peer) error {
	// One that is on record asks again at no cost. Were its record made anew, it could outrun its removal.
	if !slices.ContainsFunc(known, func(k v1alpha1.Peer) bool { return k.Spec.Fingerprint == p.Spec.Fingerprint && k.Name == p.Name }) {
		_, err := s.Peers.Create(ctx, p, metav1.CreateOptions{})
		if err == nil {
			return nil
		}
		if !apierrors.IsAlreadyExists(err) {
			return fmt.Errorf("record peer %s: %w", p.Name, err)
		}
	}
	old, err := s.Peers.Get(ctx, p.Name, metav1.GetOptions{})
	if err != nil {
		return fmt.Errorf("record peer %s: %w", p.Name, err)
	}
	judged := old.Spec.ServerID == p.Spec.ServerID || slices.ContainsFunc(known, func(k v1alpha1.Peer) bool {
		return k.Name == old.Name && k.Spec.ServerID == old.Spec.ServerID
	})
	if !judged {
		return refuseName(p.Name)
	}
	p.UID, p.ResourceVersion = old.UID, old.ResourceVersion
	if old.Spec.Fingerprint == p.Spec.Fingerprint { // the same machine, whose pods go on speaking
		p.Spec.MTU, p.Spec.WireGuardKey = old.Spec.MTU, old.Spec.WireGuardKey
	}
	if err := roster.NoteSpecBefore(p, old); err != nil {
		return err
	}
	if _, err := s.Peers.Update(ctx, p, metav1.UpdateOptions{}); err != nil {
		return fmt.Errorf("record peer %s: %w", p.Name, err)
	}
	return nil
}
