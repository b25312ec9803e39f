package daemon

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apiserver/pkg/authorization/authorizer"

	clustersetapi "skein.dev/skein/api/clusterset"
	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/role"
	"skein.dev/skein/api/rotation"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/api/status"
	"skein.dev/skein/apiserver"
	"skein.dev/skein/backup"
	"skein.dev/skein/dashboard"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/backupfile"
	"skein.dev/skein/internal/mesh/join"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/mesh/snapshot"
	"skein.dev/skein/internal/mesh/workers"
	"skein.dev/skein/logs/loki"
	"skein.dev/skein/raftstore"
	"skein.dev/skein/upgrade"
)

// latePeer closes the one cycle in a full peer. The port, the API server and the roster take their callbacks
// when they are made, and what answers these is a client of the API or needs the roster. No part runs,
// and so no callback is called, before the peer is complete.
type latePeer struct{ made atomic.Pointer[peer] }

// listHandlers returns the mesh's own paths of the API.
func (l *latePeer) listHandlers(store *raftstore.Store) []apiserver.Handler {
	links := l.routeRequests(func(p *peer) http.HandlerFunc { return p.linked.links.ServeHTTP })
	schedule := l.routeRequests(func(p *peer) http.HandlerFunc { return p.protocols.schedule.ServeHTTP })
	search := l.routeRequests(func(p *peer) http.HandlerFunc { return serveLogSearch(p.searcher, p.record.Name) })
	return []apiserver.Handler{
		// A joiner has no certificate yet, only a token, which its handler checks.
		{Path: identity.JoinPath, Handler: l.routeRequests(func(p *peer) http.HandlerFunc { return p.protocols.admitter.ServeHTTP }), Open: true},
		{Path: identity.WitnessJoinPath, Handler: l.routeRequests(func(p *peer) http.HandlerFunc { return p.protocols.admitter.ServeWitnessJoin }), Open: true},
		{Path: identity.WitnessPath, Handler: l.routeRequests(func(p *peer) http.HandlerFunc { return p.protocols.admitter.ServeWitnessRemoval })},
		{Path: identity.WorkerPath, Handler: l.routeRequests(func(p *peer) http.HandlerFunc { return p.protocols.workers.ServeHTTP }), Open: true}, // its certificate may have expired
		{Path: workers.PodsPath, Handler: l.routeRequests(func(p *peer) http.HandlerFunc { return p.protocols.workers.ServePods }), Open: true},
		{Path: workers.ImagesPath + "/", Handler: l.routeRequests(func(p *peer) http.HandlerFunc { return p.protocols.workers.ServeImages }), Open: true},
		{Path: workers.RelayPath, Handler: l.routeRequests(func(p *peer) http.HandlerFunc { return p.protocols.workers.ServeRelay }), Open: true},
		{Path: clustersetapi.Path, Handler: links},
		{Path: clustersetapi.Path + "/", Handler: links},
		{Path: identity.TokensPath, Handler: l.routeRequests(func(p *peer) http.HandlerFunc { return p.protocols.tokens.ServeHTTP })},
		{Path: setting.Path, Handler: l.routeRequests(func(p *peer) http.HandlerFunc { return p.protocols.settings.ServeHTTP })},
		{Path: join.ReadmitPath, Handler: l.routeRequests(func(p *peer) http.HandlerFunc { return p.protocols.admitter.ServeReadmission })},
		{Path: status.Path, Handler: l.routeRequests(func(p *peer) http.HandlerFunc { return p.protocols.status.ServeHTTP })},
		{Path: logsearch.Path, Handler: search},
		{Path: loki.Path, Handler: search},
		{Path: dashboard.OwnNamespacesPath, Handler: dashboard.OwnNamespaces(func(yield func(*rbacv1.RoleBinding) bool) { l.made.Load().api.RoleBindings()(yield) })},
		{Path: rotation.Path, Handler: l.routeRequests(func(p *peer) http.HandlerFunc { return p.protocols.rotator.ServeHTTP })},
		{Path: upgrade.Path, Handler: l.routeRequests(func(p *peer) http.HandlerFunc { return p.upgrader.server.ServeHTTP }), Unbounded: true},
		{Path: backupfile.Path, Handler: l.routeRequests(func(p *peer) http.HandlerFunc { return p.protocols.snapshots.ServeHTTP }), Unbounded: true},
		{Path: PastRevisionPath, Handler: snapshot.PastRevisionServer{RevisionBefore: store.RevisionBefore}},
		{Path: backup.Path, Handler: schedule},
		{Path: backup.KeptPath, Handler: schedule},
	}
}

// routeRequests returns a handler that passes each request to the one that find chooses.
func (l *latePeer) routeRequests(find func(*peer) http.HandlerFunc) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { find(l.made.Load())(w, r) })
}

func (l *latePeer) admitLink(ctx context.Context, c net.Conn) error {
	return l.made.Load().linked.links.Admit(ctx, c)
}

func (l *latePeer) allowRequest(ctx context.Context, ways ...authorizer.Attributes) error {
	return l.made.Load().api.Allow(ctx, ways...)
}

func (l *latePeer) listAPIEndpoints() []netip.AddrPort {
	return l.made.Load().membership.APIEndpoints()
}

func (l *latePeer) listNodeAddresses() []netip.Addr { return l.made.Load().membership.NodeAddresses() }

// listCandidates returns the addresses of the peers that may hold a role.
func (l *latePeer) listCandidates(name role.Name) []netip.Addr {
	return l.made.Load().membership.AddressesWhere(func(r *v1alpha1.Peer) bool { return !slices.Contains(roster.RolesOf(r), name) })
}

func (l *latePeer) hasNode(name member.Name) bool {
	return !l.made.Load().membership.IsAPIOnly(string(name))
}

// listPeersMemory returns the memory of the full peers, none while the peer is being made: every write
// asks for it, also that of an early event.
func (l *latePeer) listPeersMemory() []int64 {
	p := l.made.Load()
	if p == nil {
		return nil
	}
	return listFullPeersMemory(p.membership.ListPeers(), p.informers.Core().V1().Nodes().Lister())
}

// saveLeasePeers tells the watchdog, if the peer runs pods, where it can renew its lease.
func (l *latePeer) saveLeasePeers(all []*v1alpha1.Peer) error {
	p := l.made.Load()
	if p.node == nil {
		return nil
	}
	return p.node.fencing.SaveLeasePeers(p.record.ServerID, p.keyring.Mesh(), all)
}

// Describe implements prometheus.Collector. It is free to describe nothing.
func (*latePeer) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (l *latePeer) Collect(ch chan<- prometheus.Metric) {
	p := l.made.Load()
	meshMetrics{p.controlPlane, p.protocols.schedule}.collectMetrics(ch)
}
