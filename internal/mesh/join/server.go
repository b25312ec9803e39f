package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/client-go/kubernetes"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/peerid"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/api/store"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
)

// maxJoinRequest bounds what a stranger may send: four small certificate requests.
const maxJoinRequest = 64 << 10

const (
	// maxJoins is how many requests to join are looked at at the same time.
	maxJoins = 64
	// joinRead is how long a joiner may take to say what it wants.
	joinRead = 5 * time.Second
)

// joinServer admits new peers: it checks the token, gives the peer its ranges
// and its record, and only then signs.
type joinServer struct {
	self     member.Name
	keyring  *liveKeyring
	settings datadir.Settings
	store    store.Store
	level    func() uint32 // the feature level that the mesh uses
	tokens   *joinTokens
	client   kubernetes.Interface // for events
	peers    peerClient
	members  member.View
	slots    chan struct{} // of maxJoins
	log      *slog.Logger
}

// refusal is a reason for which a joiner is turned away.
type refusal struct {
	code    int
	message string
	hint    string
}

func (r *refusal) Error() string { return r.message }

func (s *joinServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.serveJoiner(w, r, func(token identity.Token) (any, error) {
		if token.Witness {
			return nil, &refusal{code: http.StatusForbidden, message: "the token is a witness's", hint: "it is for `skein witness`; `skein token create` makes one for a peer"}
		}
		var req identity.JoinRequest
		if err := readJoinRequest(w, r, &req); err != nil {
			return nil, &refusal{code: http.StatusBadRequest, message: "join request is malformed: " + err.Error()}
		}
		if req.Callback != nil {
			return s.checkJoiner(r.Context(), req, token, r.RemoteAddr)
		}
		return s.admitJoiner(r.Context(), req, token, r.RemoteAddr)
	})
}

// serveJoiner replies with what admit returns, if r has a token that is good.
func (s *joinServer) serveJoiner(w http.ResponseWriter, r *http.Request, admit func(identity.Token) (any, error)) {
	reply, err := s.askWithToken(r, admit)
	s.writeReply(w, r, reply, err)
}

// writeReply writes the reply, or the refusal in err.
func (s *joinServer) writeReply(w http.ResponseWriter, r *http.Request, reply any, err error) {
	w.Header().Set("Content-Type", "application/json")
	if err == nil {
		if err := json.NewEncoder(w).Encode(reply); err != nil {
			s.log.WarnContext(r.Context(), "join reply was not delivered", "err", err)
		}
		return
	}
	no := &refusal{code: http.StatusServiceUnavailable, message: err.Error(), hint: "try again, or ask another peer"}
	errors.As(err, &no)
	s.log.InfoContext(r.Context(), "refused a joiner", "from", r.RemoteAddr, "reason", no.message)
	w.WriteHeader(no.code)
	if err := json.NewEncoder(w).Encode(identity.JoinError{Message: no.message, Hint: no.hint}); err != nil {
		s.log.DebugContext(r.Context(), "refusal was not delivered", "err", err)
	}
}

func (s *joinServer) askWithToken(r *http.Request, admit func(identity.Token) (any, error)) (any, error) {
	if r.Method != http.MethodPost {
		return nil, &refusal{code: http.StatusMethodNotAllowed, message: "join takes POST"}
	}
	select {
	case s.slots <- struct{}{}:
		defer func() { <-s.slots }()
	default:
		return nil, &refusal{code: http.StatusServiceUnavailable, message: "too many machines ask at the same time", hint: "try again in a moment"}
	}
	token, err := s.checkToken(r)
	if err != nil {
		return nil, err
	}
	if isTheftHandled(s.store.Local()) {
		return nil, &refusal{code: http.StatusServiceUnavailable, message: "all keys of the mesh are being replaced after a theft", hint: "make a new token when that is done"}
	}
	return admit(token)
}

// checkToken returns the token in r if it is valid. Without one the body is not read.
func (s *joinServer) checkToken(r *http.Request) (identity.Token, error) {
	text, _ := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	token, err := identity.ParseToken(text)
	if err != nil {
		return token, &refusal{code: http.StatusUnauthorized, message: err.Error()}
	}
	if err := s.keyring.Load().CheckCluster(token); err != nil {
		return token, &refusal{code: http.StatusUnauthorized, message: err.Error()}
	}
	ctx, cancel := context.WithTimeout(r.Context(), joinRead)
	defer cancel()
	_, _, err = s.tokens.findRecord(ctx, token)
	return token, refuseToken(err)
}

func readJoinRequest(w http.ResponseWriter, r *http.Request, req any) error {
	// Not every ResponseWriter of a test has deadlines; those of the server do.
	c := http.NewResponseController(w)
	_ = c.SetReadDeadline(time.Now().Add(joinRead))
	defer func() { _ = c.SetReadDeadline(time.Time{}) }()
	return json.NewDecoder(http.MaxBytesReader(w, r.Body, maxJoinRequest)).Decode(req)
}

// checkAdmission refuses a joiner that cannot be admitted as it asks to be. Nothing has
// been signed, written or told then.
func (s *joinServer) checkAdmission(ctx context.Context, req identity.JoinRequest, token identity.Token, from string, known []v1alpha1.Peer) (identity.Joiner, error) {
	by := identity.Joiner{Name: req.Name, At: time.Now().UTC().Truncate(time.Second), Worker: identity.IsWorkerRequest(req.Requests)}
	by.From, _, _ = net.SplitHostPort(from)
	var err error
	if by.Fingerprint, err = identity.RequestFingerprint(req.Requests); err != nil {
		return by, &refusal{code: http.StatusBadRequest, message: err.Error()}
	}
	record, _, err := s.tokens.findRecord(ctx, token)
	if err == nil {
		_, err = record.Admit(by)
	}
	if err == nil && record.HasAdmitted(by) {
		err = s.checkNotRemoved(ctx, by)
	}
	if err != nil {
		return by, refuseToken(err)
	}
	if knows := max(req.FeatureLevel, 1); knows < s.level() {
		return by, &refusal{
			code:    http.StatusPreconditionFailed,
			message: fmt.Sprintf("the program of %s is too old: the mesh uses feature level %d, and it knows only %d", req.Name, s.level(), knows),
			hint:    "install the version that `skein status` shows there",
		}
	}
	if err := checkClass(req, record.Worker, s.countEnoughFull(known) > 0); err != nil {
		return by, err
	}
	if err := errors.Join(checkJoinRequest(req), checkReach(s.settings, req.Addresses, by.From)); err != nil {
		return by, &refusal{code: http.StatusBadRequest, message: err.Error()}
	}
	if err := checkNAT(s.settings, req, by, known); err != nil {
		return by, err
	}
	if witness, _ := readWitness(s.store.Local(), s.keyring.Load().Cluster); witness.Name == req.Name {
		return by, &refusal{
			code: http.StatusConflict, message: fmt.Sprintf("peer %s: the mesh has a witness of that name", req.Name),
			hint: fmt.Sprintf("choose another with --name, or `skein remove %s` first", req.Name),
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
func (s *joinServer) checkNotRemoved(ctx context.Context, by identity.Joiner) error {
	known, err := knowsPeer(ctx, s.store, by.Fingerprint)
	if err != nil || !known {
		return err
	}
	is, err := isOnRecord(ctx, s.peers, by.Fingerprint)
	if err == nil && !is {
		return fmt.Errorf("%w by %s, which was removed from the mesh since", identity.ErrTokenUsed, by.Name)
	}
	return err
}

func refuseToken(err error) error {
	if errors.Is(err, identity.ErrTokenWrong) || errors.Is(err, identity.ErrTokenExpired) || errors.Is(err, identity.ErrTokenUsed) {
		return &refusal{
			code: http.StatusUnauthorized, message: err.Error(),
			hint: "make a new one on a peer of the mesh with `skein token create`",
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
		return fmt.Errorf("server id %s: it is a witness's", req.ServerID)
	}
	if req.Port < 1 || req.Port > 65535 {
		return fmt.Errorf("port %d: must be between 1 and 65535", req.Port)
	}
	return checkDeclines(req.Declines)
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

func (s *joinServer) admitJoiner(ctx context.Context, req identity.JoinRequest, token identity.Token, from string) (*identity.JoinReply, error) {
	known, err := s.listPeers(ctx)
	if err != nil {
		return nil, err
	}
	by, err := s.checkAdmission(ctx, req, token, from, known.Items)
	if err != nil {
		return nil, err
	}
	if err := s.tokens.spendUse(ctx, token, by); err != nil { // spends one use
		return nil, refuseToken(err)
	}
	if identity.IsWorkerRequest(req.Requests) {
		return s.admitWorker(ctx, req, by, token.ID, known.Items)
	}
	m := identity.Machine{
		Name: req.Name, ServerID: req.ServerID, Addresses: req.Addresses,
		ServiceIPs: s.settings.APIAddresses(), Domain: s.settings.ClusterDomain,
	}
	chains, err := s.keyring.Load().SignJoin(m, req.Requests, time.Now())
	if err != nil {
		return nil, &refusal{code: http.StatusBadRequest, message: err.Error()}
	}
	peer, err := s.recordJoiner(ctx, req, by, known.Items)
	if err != nil {
		return nil, err
	}
	keys, err := s.keyring.shareableKeyring(s.store.Local())
	if err != nil {
		return nil, err
	}
	bundle, err := keys.Bundle()
	if err != nil {
		return nil, err
	}
	bundle.Certificates = chains
	bundle.Settings, bundle.Peers = s.settingsFor(peer), listFullPeers(known.Items, peer.Name)
	s.announceJoin(ctx, peer, token.ID, by)
	return &identity.JoinReply{Bundle: bundle}, nil
}

// recordJoiner gives an admitted machine its range of pod addresses and puts it on record.
func (s *joinServer) recordJoiner(ctx context.Context, req identity.JoinRequest, by identity.Joiner, known []v1alpha1.Peer) (*v1alpha1.Peer, error) {
	var ranges []netip.Prefix
	var err error
	if !req.APIOnly {
		if ranges, err = claimPodCIDRs(ctx, s.store, s.settings.ClusterCIDRs, req.Name); err != nil {
			return nil, err
		}
	}
	spec := v1alpha1.PeerSpec{
		ServerID: string(req.ServerID), Class: v1alpha1.Full, Addresses: formatAll(req.Addresses), Port: req.Port,
		Fingerprint: by.Fingerprint, Zone: req.Zone, PodCIDRs: formatAll(ranges), APIOnly: req.APIOnly, Declines: roleNames(req.Declines),
	}
	if identity.IsWorkerRequest(req.Requests) {
		spec.Class = v1alpha1.Worker
	}
	peer := newPeer(req.Name, spec)
	peer.Annotations = map[string]string{joinedAt: time.Now().UTC().Format(time.RFC3339)}
	if err := s.writePeer(ctx, peer, known); err != nil {
		return nil, err
	}
	return peer, rememberPeer(ctx, s.store, req.Name, by.Fingerprint)
}

// settingsFor returns the cluster-wide settings and the peer's own range of pod addresses.
func (s *joinServer) settingsFor(p *v1alpha1.Peer) map[string]string {
	all := s.settings.Encode()
	all[podCIDRSetting] = strings.Join(p.Spec.PodCIDRs, ",")
	return all
}

// listFullPeers returns where the full peers but the named one are.
func listFullPeers(known []v1alpha1.Peer, but string) []identity.PeerAddress {
	var out []identity.PeerAddress
	for _, p := range known {
		if p.Name != but && p.Spec.Class != v1alpha1.Worker {
			out = append(out, addressOf(p))
		}
	}
	return out
}

// foundedWithin bounds the wait for the first peer's own record in a new cluster.
const foundedWithin = 10 * time.Second

// listPeers returns the peers on record. In a new cluster there are none for a
// moment: a peer admitted then would get the pod range of the first one.
func (s *joinServer) listPeers(ctx context.Context) (*v1alpha1.PeerList, error) {
	ctx, cancel := context.WithTimeout(ctx, foundedWithin)
	defer cancel()
	for {
		known, err := s.peers.List(ctx, metav1.ListOptions{})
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

// joinedAt is the annotation of a Peer that says when its server was admitted,
// until that has started.
const joinedAt = "mesh.skein.dev/joined-at"

// joinGrace is the time in which an admitted machine must start. After that its name
// can be given to another one.
const joinGrace = 2 * time.Minute

// checkName lets a name be taken again only from a peer that is dead or gone, or by the machine
// that has it: a worker that becomes a full peer has the key that is on record.
func (s *joinServer) checkName(req identity.JoinRequest, by identity.Joiner, known []v1alpha1.Peer) error {
	i := slices.IndexFunc(known, func(p v1alpha1.Peer) bool { return p.Name == string(req.Name) })
	if i < 0 || known[i].Spec.ServerID == string(req.ServerID) || known[i].Spec.Fingerprint == by.Fingerprint || s.isGone(known[i]) {
		return nil
	}
	return refuseName(string(req.Name))
}

// isGone says that what a peer on record had is another's to take.
func (s *joinServer) isGone(p v1alpha1.Peer) bool {
	if p.Spec.Leaving {
		return true
	}
	joined, err := time.Parse(time.RFC3339, p.Annotations[joinedAt])
	if err == nil && time.Since(joined) <= joinGrace {
		return false
	}
	return slices.ContainsFunc(s.members.Peers(), func(m member.Peer) bool {
		return string(m.Name) == p.Name && (m.State == member.Dead || m.State == member.Left)
	})
}

// checkAddresses refuses an address that another peer has: connections to one of the two
// would reach the other. Peers without pods may share one, each
// with ports of its own.
func (s *joinServer) checkAddresses(req identity.JoinRequest, known []v1alpha1.Peer) error {
	if vip := setting.FindVIP(s.store.Local()); vip.IsValid() && slices.Contains(req.Addresses, vip) {
		return &refusal{code: http.StatusConflict, message: fmt.Sprintf("address %s: it is the virtual address of the API", vip), hint: "give the machine another"}
	}
	for _, p := range known {
		if p.Name == string(req.Name) || p.Spec.ServerID == string(req.ServerID) {
			continue
		}
		apart := p.Spec.Port != req.Port && (p.Spec.APIOnly || req.APIOnly)
		for _, a := range parseAddrs(p.Spec.Addresses) {
			if slices.Contains(req.Addresses, a) && !apart && !s.isGone(p) {
				return &refusal{
					code: http.StatusConflict, message: fmt.Sprintf("address %s: the peer %s has it already", a, p.Name),
					hint: "name another with --address, one by which the other machines reach this one",
				}
			}
		}
	}
	return nil
}

func refuseName(name string) error {
	return &refusal{
		code: http.StatusConflict, message: fmt.Sprintf("peer %s: the mesh has a peer of that name", name),
		hint: "choose another with --name, or wait until the old one is seen to be dead",
	}
}

// writePeer puts p on record. It replaces the record of another server only if
// checkName has decided about that one, which is among known: of machines with
// one name that join at the same time one is admitted.
func (s *joinServer) writePeer(ctx context.Context, p *v1alpha1.Peer, known []v1alpha1.Peer) error {
	// One that is on record asks again at no cost. Were its record made anew, it could outrun its removal.
	if !slices.ContainsFunc(known, func(k v1alpha1.Peer) bool { return k.Spec.Fingerprint == p.Spec.Fingerprint && k.Name == p.Name }) {
		_, err := s.peers.Create(ctx, p, metav1.CreateOptions{})
		if err == nil {
			return nil
		}
		if !apierrors.IsAlreadyExists(err) {
			return fmt.Errorf("record peer %s: %w", p.Name, err)
		}
	}
	old, err := s.peers.Get(ctx, p.Name, metav1.GetOptions{})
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
	if err := noteSpecBefore(p, old); err != nil {
		return err
	}
	if _, err := s.peers.Update(ctx, p, metav1.UpdateOptions{}); err != nil {
		return fmt.Errorf("record peer %s: %w", p.Name, err)
	}
	return nil
}

func newPeer(name member.Name, spec v1alpha1.PeerSpec) *v1alpha1.Peer {
	return &v1alpha1.Peer{
		TypeMeta:   metav1.TypeMeta{APIVersion: v1alpha1.SchemeGroupVersion.String(), Kind: "Peer"},
		ObjectMeta: metav1.ObjectMeta{Name: string(name), Labels: map[string]string{corev1.LabelHostname: string(name)}},
		Spec:       spec,
	}
}

// addressOf returns the entry of p in the list of peers that a joiner is given.
func addressOf(p v1alpha1.Peer) identity.PeerAddress {
	return identity.PeerAddress{
		Name: member.Name(p.Name), ServerID: member.ServerID(p.Spec.ServerID),
		Address: hostPort(p), Fingerprint: p.Spec.Fingerprint,
	}
}

func hostPort(p v1alpha1.Peer) string {
	return net.JoinHostPort(p.Spec.Addresses[0], strconv.Itoa(int(p.Spec.Port)))
}

func formatAll[T fmt.Stringer](values []T) []string {
	out := make([]string, 0, len(values))
	for _, v := range values {
		out = append(out, v.String())
	}
	return out
}

// recordSelf creates the Peer of the first peer. That of each other one was created by
// the peer that admitted it.
func recordSelf(ctx context.Context, c Config, r *datadir.Record, own identity.Pair, peers peerClient) error {
	leaf, err := own.Leaf()
	if err != nil {
		return err
	}
	p := newPeer(r.Name, v1alpha1.PeerSpec{
		ServerID: string(r.ServerID), Class: v1alpha1.Full, Addresses: formatAll(c.Addresses), Port: int32(c.Port),
		Fingerprint: peerid.Fingerprint(leaf), Zone: c.Zone, PodCIDRs: formatAll(r.PodCIDRs), APIOnly: c.APIOnly(), Declines: roleNames(c.declinedRoles()),
	})
	_, err = peers.Create(ctx, p, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("record peer %s: %w", r.Name, err)
	}
	return nil
}

// parseAddrs reads the addresses of a Peer, leaving out what is malformed.
func parseAddrs(texts []string) []netip.Addr {
	var out []netip.Addr
	for _, t := range texts {
		if a, err := netip.ParseAddr(t); err == nil {
			out = append(out, a)
		}
	}
	return out
}
