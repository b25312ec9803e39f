package daemon

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/peerid"
	"skein.dev/skein/gossip"
	"skein.dev/skein/identity"
	"skein.dev/skein/link/presence"
)

// workerServer serves identity.WorkerPath. A worker shows its certificate there, and by its
// key it is known: no right of a user opens the path, and an expired certificate does, as
// long as the worker is on record.
type workerServer struct {
	*joinServer

	membership *membership
	pool       *gossip.Pool
	isCurrent  func() bool   // the replica is known to be current: workers may read it
	self       *rest.Config  // to take a worker out in its name
	images     http.Handler  // the images that were imported; nil: this peer has none
	stopped    chan struct{} // closed once this daemon is about to stop: watches end

	mu       sync.Mutex // guards the fields below
	sessions map[member.Name]*workerSession
	stopping presence.Bye // set once this daemon is about to stop
}

// workerSession is the connection of one worker.
type workerSession struct {
	*presence.Session

	end         context.CancelFunc
	authorities chan string // the hash of those that the worker knows, if it has said another one
}

// putLatest puts v in the place of what c, of capacity 1, still holds. Nobody else may send to c.
func putLatest[T any](c chan T, v T) {
	select {
	case <-c:
	default:
	}
	c <- v
}

// workerRequest is the body of a POST: a request for new certificates.
type workerRequest struct {
	Request []byte `json:"request"` // in PEM, made with the worker's key
}

// workerDeparture is one line of the reply to a DELETE: a step, or how it ended.
type workerDeparture struct {
	Say   string   `json:"say,omitempty"`
	Error string   `json:"error,omitempty"`
	Hints []string `json:"hints,omitempty"`
	Done  bool     `json:"done,omitempty"`
}

func (s *workerServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	worker, err := s.identifyWorker(r)
	if err == nil {
		err = s.membership.checkSource(worker, r.RemoteAddr)
	}
	switch {
	case err != nil:
		s.writeReply(w, r, nil, err)
	case r.Method == http.MethodGet:
		s.connectWorker(w, r, worker)
	case r.Method == http.MethodPost:
		reply, err := s.renewWorker(w, r, worker)
		s.writeReply(w, r, reply, err)
	case r.Method == http.MethodDelete:
		s.letWorkerGo(w, r, worker)
	default:
		s.writeReply(w, r, nil, &refusal{code: http.StatusMethodNotAllowed, message: "workers GET, POST or DELETE here"})
	}
}

// serveImages gives workers the images that were imported.
func (s *workerServer) serveImages(w http.ResponseWriter, r *http.Request) {
	if _, err := s.identifyWorker(r); err != nil {
		s.writeReply(w, r, nil, err)
		return
	}
	if s.images == nil {
		http.NotFound(w, r)
		return
	}
	http.StripPrefix(workerImagesPath, s.images).ServeHTTP(w, r)
}

// workerImagesPath is served to workers, which show their certificate as at WorkerPath.
const workerImagesPath = identity.WorkerPath + "/images"

// identifyWorker returns the record of the worker that sent r. One that was removed is told
// so with 410, and only after the mesh itself has been asked.
func (s *workerServer) identifyWorker(r *http.Request) (*v1alpha1.Peer, error) {
	if r.TLS == nil || len(r.TLS.PeerCertificates) == 0 {
		return nil, &refusal{code: http.StatusUnauthorized, message: "a worker's certificate is needed"}
	}
	leaf := r.TLS.PeerCertificates[0]
	name, isNode := strings.CutPrefix(leaf.Subject.CommonName, "system:node:")
	if _, err := peerid.Verify(r.TLS.PeerCertificates, s.keyring.Load().Pool(identity.Clients), time.Now()); err != nil || !isNode {
		return nil, &refusal{code: http.StatusUnauthorized, message: "the certificate is not a worker's of this mesh"}
	}
	is := func(p *v1alpha1.Peer) bool {
		return p.Spec.Class == v1alpha1.Worker && p.Spec.Fingerprint == peerid.Fingerprint(leaf)
	}
	if p := s.membership.findPeer(name); p != nil && is(p) {
		return p, nil
	}
	// It was admitted a moment ago through another peer, or removed.
	p, err := s.peers.Get(r.Context(), name, metav1.GetOptions{})
	if err == nil && !is(p) && p.Spec.Fingerprint == peerid.Fingerprint(leaf) && p.Annotations[specBefore] != "" {
		s.log.WarnContext(r.Context(), "a worker was to become a full peer, which was cut off: it goes on as a worker", "worker", name)
		p, err = restoreSpec(r.Context(), s.peers, p)
	}
	switch {
	case err == nil && is(p):
		return p, nil
	case err != nil && !apierrors.IsNotFound(err):
		return nil, fmt.Errorf("look up worker %s: %w", name, err)
	}
	known, err := knowsPeer(r.Context(), s.store, peerid.Fingerprint(leaf))
	if err != nil {
		return nil, err
	}
	if known {
		return nil, &refusal{code: http.StatusGone, message: fmt.Sprintf("worker %s was removed from the mesh", name)}
	}
	return nil, &refusal{code: http.StatusNotFound, message: fmt.Sprintf("the mesh does not know the worker %s", name), hint: "`skein reset --yes` there, and `skein join` with a new token"}
}

// checkSource refuses a worker that comes from the address of another machine of the mesh: by a
// pod there it could get a certificate for that address, and pods' traffic for the worker would
// go there.
func (m *membership) checkSource(worker *v1alpha1.Peer, from string) error {
	at, err := netip.ParseAddrPort(from)
	if err != nil {
		return fmt.Errorf("read the worker's address: %w", err)
	}
	for _, p := range m.listPeers() {
		if p.Name != worker.Name && !p.Spec.APIOnly && slices.Contains(parseAddrs(p.Spec.Addresses), at.Addr().Unmap()) {
			return &refusal{code: http.StatusForbidden, message: fmt.Sprintf("worker %s comes from the address of %s", worker.Name, p.Name)}
		}
	}
	return nil
}

// connectWorker upgrades the request to a connection by which the worker and this peer know
// of each other that they live.
func (s *workerServer) connectWorker(w http.ResponseWriter, r *http.Request, worker *v1alpha1.Peer) {
	if !s.isCurrent() { // what it read here could be of the past, or nothing
		s.writeReply(w, r, nil, &refusal{code: http.StatusServiceUnavailable, message: "this peer does not know yet whether its data are current", hint: "ask another peer"})
		return
	}
	if conn := s.upgradeRequest(w, r, presence.Protocol); conn != nil {
		s.runSession(r.Context(), presence.NewSession(conn, maxHello), worker, chooseWorkerAddress(worker, r.RemoteAddr))
	}
}

// upgradeRequest switches the request's connection to the protocol; nil if it cannot.
func (s *workerServer) upgradeRequest(w http.ResponseWriter, r *http.Request, protocol string) net.Conn {
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		s.writeReply(w, r, nil, &refusal{code: http.StatusBadRequest, message: "the connection must be HTTP/1.1: " + err.Error()})
		return nil
	}
	if _, err := fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", protocol); err != nil {
		_ = conn.Close()
		return nil
	}
	return conn
}

// maxHello bounds what a worker may say at a time.
const maxHello = 4 << 10

// runSession runs the worker's connection until one of the two ends it.
func (s *workerServer) runSession(ctx context.Context, session *presence.Session, worker *v1alpha1.Peer, at netip.Addr) {
	ctx, end := context.WithCancel(ctx)
	var reports sync.WaitGroup
	defer reports.Wait()
	defer end()
	name := member.Name(worker.Name)
	own := &workerSession{Session: session, end: end, authorities: make(chan string, 1)}
	if !s.replaceSession(name, own) {
		_ = session.Send(presence.Message{Bye: s.stopping})
		_ = session.Close()
		return
	}
	boot, uplinks := "", make(chan presence.Uplink, 1)
	err := session.Run(ctx, func(m presence.Message) error {
		if m.Hello != nil {
			putLatest(own.authorities, m.Hello.Authorities)
			putLatest(uplinks, m.Hello.Uplink)
		}
		switch {
		case m.Hello != nil && boot == "":
			boot = m.Hello.Boot
			s.pool.ReportWorker(gossip.Member{
				Name: name, ServerID: member.ServerID(worker.Spec.ServerID), Addresses: []netip.Addr{at}, Port: uint16(worker.Spec.Port),
				Zone: worker.Spec.Zone, Version: m.Hello.Version, Boot: boot,
			})
			reports.Go(func() { s.sendReports(ctx, own, name) })
			reports.Go(func() {
				s.recordAddress(ctx, worker, at)
				s.keepUplink(ctx, worker, uplinks)
			})
		case m.Bye != "":
			s.pool.ReportWorkerStop(name, boot, gossip.Restarting)
		}
		return nil
	})
	if !s.forgetSession(name, own) {
		return // it has connected again
	}
	s.log.DebugContext(ctx, "the connection to a worker has ended", "worker", name, "err", err)
	if s.membership.findPeer(worker.Name) == nil { // it has left, or was removed
		s.pool.ReportWorkerStop(name, boot, gossip.Leaving)
	}
	s.pool.ReportWorkerLost(name)
}

// replaceSession makes own the worker's connection and ends an older one, whose end may not
// have been noticed yet. It reports false if this daemon stops.
func (s *workerServer) replaceSession(name member.Name, own *workerSession) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stopping != "" {
		return false
	}
	if old := s.sessions[name]; old != nil {
		old.end()
	}
	if s.sessions == nil {
		s.sessions = map[member.Name]*workerSession{}
	}
	s.sessions[name] = own
	return true
}

// forgetSession reports whether own was still the worker's connection.
func (s *workerServer) forgetSession(name member.Name, own *workerSession) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sessions[name] != own {
		return false
	}
	delete(s.sessions, name)
	return true
}

// reportPause is between two reports: what changes at once is told at once.
const reportPause = 100 * time.Millisecond

// sendReports tells the worker of the mesh until ctx ends. Once the worker is no longer on
// record it ends the connection: the worker then asks why, and is told by the mesh itself.
func (s *workerServer) sendReports(ctx context.Context, own *workerSession, name member.Name) {
	defer own.end()
	var reporter presence.Reporter
	recorded, authorities := false, "" // those that the worker knows
	for {
		health, records, leader, keys := s.pool.Changed(), s.membership.networkFeed.Changed(), s.membership.store.LeaderChanged(), s.keyring.Changed()
		if s.membership.findPeer(string(name)) != nil {
			recorded = true
		} else if recorded {
			return
		}
		report, changed := reporter.NextReport(s.membership.describePeers(), s.keyring.Load().HashAuthorities(), s.membership.store.Status().Leader != "")
		if changed && own.Send(presence.Message{Report: &report}) != nil {
			return
		}
		s.recordRotationStep(ctx, name, authorities)
		select {
		case <-ctx.Done():
			return
		case authorities = <-own.authorities:
		case <-health:
		case <-records:
		case <-leader:
		case <-keys:
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(reportPause):
		}
	}
}

// describePeers returns the machines on record as workers need them.
func (m *membership) describePeers() []presence.Peer {
	seen := m.seenByGossip()
	var out []presence.Peer
	for _, p := range m.listPeers() {
		its := seen[member.ServerID(p.Spec.ServerID)]
		out = append(out, presence.Peer{
			Name: member.Name(p.Name), ServerID: member.ServerID(p.Spec.ServerID), Fingerprint: p.Spec.Fingerprint,
			Addresses: currentAddresses(p, its), Port: uint16(p.Spec.Port), Zone: p.Spec.Zone, Version: its.Version, State: its.State,
			PodCIDRs: parseValidPrefixes(p.Spec.PodCIDRs), Worker: p.Spec.Class == v1alpha1.Worker, Uplink: uplinkOf(p),
		})
	}
	return out
}

// recordAddress writes down that the worker is at another address than before, the one that
// its connection comes from, or that it has come for the first time since it was a full peer.
func (s *workerServer) recordAddress(ctx context.Context, worker *v1alpha1.Peer, at netip.Addr) {
	if slices.Contains(worker.Spec.Addresses, at.String()) && worker.Annotations[specBefore] == "" {
		return
	}
	moved := worker.DeepCopy()
	moved.Spec.Addresses = []string{at.String()}
	delete(moved.Annotations, specBefore)
	if _, err := s.peers.Update(ctx, moved, metav1.UpdateOptions{}); err != nil && !apierrors.IsConflict(err) { // another peer has written it
		s.log.WarnContext(ctx, "the new address of a worker is not on record yet", "worker", worker.Name, "address", at, "err", err)
	}
}

// recordRotationStep writes down for a worker that it has followed a rotation of the mesh's keys,
// if it knows the same authorities as this peer.
func (s *workerServer) recordRotationStep(ctx context.Context, worker member.Name, authorities string) {
	k, view := s.keyring.Load(), s.store.Local()
	r, err := readRotation(view)
	if err != nil || r == nil || authorities != k.HashAuthorities() {
		return
	}
	step := k.StepOf(r.Keys)
	if step == "" || readProgress(view, r, worker).Reached(step) {
		return
	}
	if err := writeProgress(ctx, s.store, r, worker, step); err != nil { // it says the same when it connects again
		s.log.DebugContext(ctx, "a worker's progress was not written down", "worker", worker, "err", err)
	}
}

// isRevoked tells the client certificates of workers that are not on record: their
// dates may still be good.
func (m *membership) isRevoked(cert *x509.Certificate) bool {
	select {
	case <-m.untilRevoked(cert):
		return true
	default:
		return false
	}
}

// untilRevoked returns a channel that is closed once isRevoked is true of the certificate; nil:
// that never is.
func (m *membership) untilRevoked(cert *x509.Certificate) <-chan struct{} {
	if !slices.Contains(cert.Subject.Organization, peerid.WorkersGroup) {
		return nil
	}
	if all := m.workerKeys.Load(); all != nil {
		if revoked, ok := (*all)[peerid.Fingerprint(cert)]; ok {
			return revoked
		}
	}
	revoked := make(chan struct{})
	close(revoked)
	return revoked
}

// setWorkerKeys replaces the keys of the workers on record, by their fingerprints. Only membership's
// own loop calls it.
func (m *membership) setWorkerKeys(fingerprints []string) {
	now, before := map[string]chan struct{}{}, map[string]chan struct{}{}
	if all := m.workerKeys.Load(); all != nil {
		before = *all
	}
	for _, f := range fingerprints {
		revoked, ok := before[f]
		if !ok {
			revoked = make(chan struct{})
		}
		now[f] = revoked
	}
	m.workerKeys.Store(&now)
	for f, revoked := range before {
		if now[f] == nil {
			close(revoked)
		}
	}
}

// Run tells the workers that this daemon stops, when ctx ends: they go on with another peer
// at once.
func (s *workerServer) Run(ctx context.Context) error {
	<-ctx.Done()
	close(s.stopped)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopping = presence.Restarting
	if s.membership.isLeaving() {
		s.stopping = presence.Leaving
	}
	for _, one := range s.sessions {
		go func() {
			_ = one.Send(presence.Message{Bye: s.stopping}) // it may have gone itself
			one.end()
		}()
	}
	return nil
}

// renewWorker signs new certificates around the worker's key, for the address that it
// goes by.
func (s *workerServer) renewWorker(w http.ResponseWriter, r *http.Request, worker *v1alpha1.Peer) (*identity.WorkerBundle, error) {
	var req workerRequest
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxJoinRequest)).Decode(&req); err != nil {
		return nil, &refusal{code: http.StatusBadRequest, message: "request is malformed: " + err.Error()}
	}
	requests := map[identity.Use][]byte{identity.UseWorker: req.Request}
	if is, err := identity.RequestFingerprint(requests); err != nil || is != worker.Spec.Fingerprint {
		return nil, &refusal{code: http.StatusBadRequest, message: "the request is not made with the worker's key"}
	}
	return s.signWorker(member.Name(worker.Name), member.ServerID(worker.Spec.ServerID), chooseWorkerAddress(worker, r.RemoteAddr), req.Request)
}

// signWorker makes the certificates of a worker. They name the one address that is proven to
// be its own: with another it could pass for a server of somebody else.
func (s *joinServer) signWorker(name member.Name, id member.ServerID, at netip.Addr, request []byte) (*identity.WorkerBundle, error) {
	if slices.ContainsFunc(s.settings.ServiceCIDRs, func(r netip.Prefix) bool { return r.Contains(at) }) {
		return nil, &refusal{code: http.StatusForbidden, message: fmt.Sprintf("worker %s comes from %s, which is an address of Services", name, at)}
	}
	if err := checkWorkerHasNoSAN(s.store.Local(), string(name), at.String()); err != nil {
		return nil, err
	}
	b, err := s.keyring.Load().SignWorker(identity.Machine{Name: name, ServerID: id, Addresses: []netip.Addr{at}}, request, time.Now())
	if err != nil {
		return nil, &refusal{code: http.StatusBadRequest, message: err.Error()}
	}
	return &b, nil
}

// letWorkerGo takes the worker out of the mesh as `skein leave` does for a peer, and tells
// it each step. If it hangs up before the end, what was done is undone.
func (s *workerServer) letWorkerGo(w http.ResponseWriter, r *http.Request, worker *v1alpha1.Peer) {
	lines, flush := json.NewEncoder(w), http.NewResponseController(w)
	send := func(line workerDeparture) {
		_ = lines.Encode(line) // a worker that has gone ends the request's context
		_ = flush.Flush()
	}
	is := member.Find(s.pool.Peers(), worker.Name)
	l, err := newLeaving([]*rest.Config{s.self}, worker.Name, is != nil && (is.State == member.Alive || is.State == member.Suspect))
	if err == nil {
		l.ignoreBudgets, l.say, l.keep = r.URL.Query().Get("force") == "true", func(text string) { send(workerDeparture{Say: text}) }, l.keepOnPeer
		err = l.leave(r.Context())
	}
	if err != nil {
		send(workerDeparture{Error: err.Error(), Hints: hint.Of(err)})
		return
	}
	s.log.InfoContext(r.Context(), "a worker has left", "worker", worker.Name)
	send(workerDeparture{Done: true})
}
