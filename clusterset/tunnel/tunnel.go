// Package tunnel carries IP packets and requests between linked meshes, over whichever of their peers
// are connected.
//
//	pod ─ machine ─ [own gateway] ═ [their gateway] ─ machine ─ pod
//
// Each machine routes by what its neighbors advertise, and keeps nothing of TCP connections: one goes
// on when a gateway is lost.
//
// Its invariant: a linked mesh sends only in the name of its own pods, and opens connections only to
// exported endpoints; nothing passes through this mesh to a third.
package tunnel

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"

	"skein.dev/skein/internal/lib/change"
)

// Config configures a Router.
type Config struct {
	// Name is the machine's, PodCIDRs are its own.
	Name     string
	PodCIDRs []netip.Prefix
	// Worker says that it learns the links from its neighbors, and is nobody's gateway.
	Worker bool
	// Answer serves a stream that a linked mesh has opened, until ctx ends. Required but on a worker.
	Answer func(ctx context.Context, link string, stream net.Conn)
}

// Router is one machine's. It is safe for concurrent use.
type Router struct {
	cfg    Config
	table  atomic.Pointer[table]
	device atomic.Pointer[io.ReadWriter]
	filter filter

	mu       sync.Mutex                // guards the fields below
	links    map[string][]netip.Prefix // nil: not known yet
	summary  Summary
	sessions []*session // the oldest first
	changed  change.Signal
}

// New returns a router without sessions.
func New(cfg Config) *Router {
	r := &Router{cfg: cfg}
	r.table.Store(r.buildTableLocked(&table{}))
	return r
}

// changeTable applies a change of what the table is built from.
func (r *Router) changeTable(apply func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	apply()
	r.table.Store(r.buildTableLocked(r.table.Load()))
	r.changed.Notify()
}

// Changed returns a channel that is closed when [Router.Routes] may have changed. Take it first.
func (r *Router) Changed() <-chan struct{} {
	return r.changed.Next()
}

// Routes returns the linked meshes by name, read-only. While known is false there may be more.
func (r *Router) Routes() (routes map[string]*Route, known bool) {
	t := r.table.Load()
	return t.routes, t.known
}

// SetLinks tells a full peer the pod ranges of all linked meshes by their names. The map is the router's then.
func (r *Router) SetLinks(links map[string][]netip.Prefix) { r.changeTable(func() { r.links = links }) }

// SetSummary sets what linked meshes are told of this one.
func (r *Router) SetSummary(s Summary) {
	r.mu.Lock()
	same := reflect.DeepEqual(s, r.summary)
	r.mu.Unlock()
	if !same {
		r.changeTable(func() { r.summary = s })
	}
}

// SetExported replaces the endpoints on this machine to which linked meshes may connect. The map is the
// router's then.
func (r *Router) SetExported(all map[Endpoint]bool) { r.filter.exported.Store(&all) }

// The most sessions to one linked mesh, and to one machine of the own. Both ends may dial at once.
const maxSessionsOfLink, maxSessionsOfMachine = 4 * MaxPeers, 4

func (r *Router) addSession(s *session) (added bool) {
	r.changeTable(func() {
		count, limit := 0, maxSessionsOfLink
		if s.far.Link == "" {
			limit = maxSessionsOfMachine
		}
		for _, other := range r.sessions {
			if other.far.Link == s.far.Link && (s.far.Link != "" || other.far.Name == s.far.Name) {
				count++
			}
		}
		if added = count < limit; added {
			r.sessions = append(r.sessions, s)
		}
	})
	return added
}

func (r *Router) removeSession(s *session) {
	r.changeTable(func() { r.sessions = slices.DeleteFunc(r.sessions, func(other *session) bool { return other == s }) })
}

// ListNeighbors returns the other ends of all sessions.
func (r *Router) ListNeighbors() []Neighbor {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := make([]Neighbor, len(r.sessions))
	for i, s := range r.sessions {
		all[i] = s.far
	}
	return all
}

// CloseIf ends the sessions to the neighbors that are gone.
func (r *Router) CloseIf(isGone func(Neighbor) bool) {
	r.mu.Lock()
	all := slices.Clone(r.sessions)
	r.mu.Unlock()
	for _, s := range all {
		if isGone(s.far) {
			_ = s.mux.Close() // it cannot fail
		}
	}
}

// Carry routes the packets that it reads from the machine's device, and writes there those for the
// machine's pods, until a read fails. Each Read and Write is one packet. One may run at a time.
func (r *Router) Carry(device io.ReadWriter) error {
	r.device.Store(&device)
	defer r.device.Store(nil)
	for buf := make([]byte, maxPacket); ; {
		n, err := device.Read(buf)
		if err != nil {
			return fmt.Errorf("read packet: %w", err)
		}
		if p, ok := parsePacket(buf[:n]); ok && containsAddr(r.cfg.PodCIDRs, p.from) {
			r.filter.noteOutbound(p)
			r.table.Load().findRoute(p.to).chooseSession(p.to, true).enqueuePacket(buf[:n])
		}
	}
}

// routeReceived passes a neighbor's packet on, or drops it.
func (r *Router) routeReceived(far Neighbor, b []byte) {
	p, ok := parsePacket(b)
	if !ok {
		return
	}
	t, isTheirs := r.table.Load(), containsAddr(far.Ranges, p.from)
	switch {
	case far.Link != "" && !isTheirs:
	case containsAddr(r.cfg.PodCIDRs, p.to):
		route, device := t.findRoute(p.from), r.device.Load()
		if !far.Worker && route != nil && device != nil && r.filter.admitsPacket(p, route.Ranges) {
			_, _ = (*device).Write(b) // it is lost, as packets may be
		}
	case far.Link != "":
		t.findMachine(p.to).enqueuePacket(b)
	case isTheirs:
		t.findRoute(p.to).chooseSession(p.to, false).enqueuePacket(b)
	}
}
