package workers

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/peerid"
	"skein.dev/skein/api/store"
	"skein.dev/skein/gossip"
	"skein.dev/skein/gossip/view"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/mesh/keys"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/mesh/wire"
	"skein.dev/skein/link"
	"skein.dev/skein/link/presence"
	"skein.dev/skein/raftstore"
)

// Store is the replicated store, of whose leader workers are told.
type Store interface {
	store.Store
	Status() raftstore.Status
	LeaderChanged() <-chan struct{}
}

// Roster has the machines on record, as this replica knows them.
type Roster interface {
	FindPeer(name string) *v1alpha1.Peer
	ListPeers() []*v1alpha1.Peer
	DescribePeers() []presence.Peer
	Changed() <-chan struct{}
	// IsLeaving reports whether this peer goes for good.
	IsLeaving() bool
}

// Gossip spreads what this peer knows of the workers that are connected to it.
type Gossip interface {
	member.View
	ReportWorker(gossip.Member)
	ReportWorkerStop(name member.Name, boot string, why view.Announcement)
	ReportWorkerLost(member.Name)
}

// Signer makes the certificates of a worker for the one address that it goes by.
type Signer interface {
	SignWorker(name member.Name, id member.ServerID, at netip.Addr, request []byte) (*identity.WorkerBundle, error)
}

// Config has what a [Server] goes by.
type Config struct {
	Keyring *keys.Keyring
	Store   Store
	Roster  Roster
	Gate    *roster.Gate
	Gossip  Gossip
	Signer  Signer
	// Self, Client and Peers lead to this peer's own API, with all rights.
	Self   *rest.Config
	Client kubernetes.Interface
	Peers  roster.Client
	// Images serves the images that were imported; nil: this peer has none.
	Images http.Handler
	// AdmitRelay takes over a worker's connection for packets to linked meshes.
	AdmitRelay func(conn net.Conn, name, serverID string) error
	Log        *slog.Logger
}

// Server serves identity.WorkerPath. A worker shows its certificate there, and by its
// key it is known: no right of a user opens the path, and an expired certificate does, as
// long as the worker is on record.
type Server struct {
	Config
	stopped chan struct{} // closed once this daemon is about to stop: watches end

	mu       sync.Mutex // guards the fields below
	sessions map[member.Name]*workerSession
	stopping presence.Bye // set once this daemon is about to stop
}

// NewServer returns a full peer's side of its workers.
func NewServer(c Config) *Server { return &Server{Config: c, stopped: make(chan struct{})} }

// workerRequest is the body of a POST: a request for new certificates.
type workerRequest struct {
	Request []byte `json:"request"` // in PEM, made with the worker's key
}

func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	worker, err := s.identifyWorker(r)
	if err == nil {
		err = s.checkSource(worker, r.RemoteAddr)
	}
	switch {
	case err != nil:
		wire.WriteReply(s.Log, w, r, nil, err)
	case r.Method == http.MethodGet:
		s.connectWorker(w, r, worker)
	case r.Method == http.MethodPost:
		reply, err := s.renewWorker(w, r, worker)
		wire.WriteReply(s.Log, w, r, reply, err)
	case r.Method == http.MethodDelete:
		s.letWorkerGo(w, r, worker)
	default:
		wire.WriteReply(s.Log, w, r, nil, &wire.Refusal{Code: http.StatusMethodNotAllowed, Message: "only GET, POST and DELETE are allowed"})
	}
}

// ServeImages gives workers the images that were imported.
func (s *Server) ServeImages(w http.ResponseWriter, r *http.Request) {
	if _, err := s.identifyWorker(r); err != nil {
		wire.WriteReply(s.Log, w, r, nil, err)
		return
	}
	if s.Images == nil {
		http.NotFound(w, r)
		return
	}
	http.StripPrefix(ImagesPath, s.Images).ServeHTTP(w, r)
}

// ImagesPath is served to workers, which show their certificate as at WorkerPath.
const ImagesPath = identity.WorkerPath + "/images"

// identifyWorker returns the record of the worker that sent r. One that was removed is told
// so with 410, and only after the mesh itself has been asked.
func (s *Server) identifyWorker(r *http.Request) (*v1alpha1.Peer, error) {
	if r.TLS == nil || len(r.TLS.PeerCertificates) == 0 {
		return nil, &wire.Refusal{Code: http.StatusUnauthorized, Message: "a worker certificate is required"}
	}
	leaf := r.TLS.PeerCertificates[0]
	name, isNode := strings.CutPrefix(leaf.Subject.CommonName, "system:node:")
	if _, err := peerid.Verify(r.TLS.PeerCertificates, s.Keyring.Load().Pool(identity.Clients), time.Now()); err != nil || !isNode {
		return nil, &wire.Refusal{Code: http.StatusUnauthorized, Message: "the certificate does not belong to a worker of this cluster"}
	}
	is := func(p *v1alpha1.Peer) bool {
		return p.Spec.Class == v1alpha1.Worker && p.Spec.Fingerprint == peerid.Fingerprint(leaf)
	}
	if p := s.Roster.FindPeer(name); p != nil && is(p) {
		return p, nil
	}
	// It was admitted a moment ago through another peer, or removed.
	p, err := s.Peers.Get(r.Context(), name, metav1.GetOptions{})
	if err == nil && !is(p) && p.Spec.Fingerprint == peerid.Fingerprint(leaf) && p.Annotations[roster.SpecBefore] != "" {
		s.Log.WarnContext(r.Context(), "a worker's promotion was interrupted: it remains a worker", "worker", name)
		p, err = roster.RestoreSpec(r.Context(), s.Peers, p)
	}
	switch {
	case err == nil && is(p):
		return p, nil
	case err != nil && !apierrors.IsNotFound(err):
		return nil, fmt.Errorf("look up worker %s: %w", name, err)
	}
	known, err := roster.KnowsPeer(r.Context(), s.Store, peerid.Fingerprint(leaf))
	if err != nil {
		return nil, err
	}
	if known {
		return nil, &wire.Refusal{Code: http.StatusGone, Message: fmt.Sprintf("worker %s was removed from the cluster", name)}
	}
	return nil, &wire.Refusal{Code: http.StatusNotFound, Message: fmt.Sprintf("the cluster does not know the worker %s", name), Hint: "run `skein reset --yes` there, then `skein join` with a new token"}
}

// checkSource refuses a worker that comes from the address of another machine of the mesh: by a
// pod there it could get a certificate for that address, and pods' traffic for the worker would
// go there.
func (s *Server) checkSource(worker *v1alpha1.Peer, from string) error {
	at, err := netip.ParseAddrPort(from)
	if err != nil {
		return fmt.Errorf("read the worker's address: %w", err)
	}
	for _, p := range s.Roster.ListPeers() {
		if p.Name != worker.Name && !p.Spec.APIOnly && slices.Contains(roster.ParseAddrs(p.Spec.Addresses), at.Addr().Unmap()) {
			return &wire.Refusal{Code: http.StatusForbidden, Message: fmt.Sprintf("worker %s connects from the address of %s", worker.Name, p.Name)}
		}
	}
	return nil
}

// Run tells the workers that this daemon stops, when ctx ends: they go on with another peer
// at once.
func (s *Server) Run(ctx context.Context) error {
	<-ctx.Done()
	close(s.stopped)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopping = presence.Restarting
	if s.Roster.IsLeaving() {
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
func (s *Server) renewWorker(w http.ResponseWriter, r *http.Request, worker *v1alpha1.Peer) (*identity.WorkerBundle, error) {
	var req workerRequest
	if err := wire.ReadBody(w, r, &req); err != nil {
		return nil, &wire.Refusal{Code: http.StatusBadRequest, Message: "request is malformed: " + err.Error()}
	}
	requests := map[identity.Use][]byte{identity.UseWorker: req.Request}
	if is, err := identity.RequestFingerprint(requests); err != nil || is != worker.Spec.Fingerprint {
		return nil, &wire.Refusal{Code: http.StatusBadRequest, Message: "the request is not signed with the worker's key"}
	}
	return s.Signer.SignWorker(member.Name(worker.Name), member.ServerID(worker.Spec.ServerID), roster.ChooseWorkerAddress(worker, r.RemoteAddr), req.Request)
}

// RelayPath upgrades a worker's request to the connection that link.Relay is between full peers.
const RelayPath = identity.WorkerPath + "/relay"

// ServeRelay serves [RelayPath].
func (s *Server) ServeRelay(w http.ResponseWriter, r *http.Request) {
	worker, err := s.identifyWorker(r)
	if err != nil {
		wire.WriteReply(s.Log, w, r, nil, err)
		return
	}
	if conn := s.upgradeRequest(w, r, string(link.Relay)); conn != nil && s.AdmitRelay(conn, worker.Name, worker.Spec.ServerID) != nil {
		_ = conn.Close() // it dials again
	}
}
