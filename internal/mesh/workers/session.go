package workers

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/gossip"
	"skein.dev/skein/internal/mesh/keys"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/mesh/wire"
	"skein.dev/skein/link/presence"
)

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

// connectWorker upgrades the request to a connection by which the worker and this peer know
// of each other that they live.
func (s *Server) connectWorker(w http.ResponseWriter, r *http.Request, worker *v1alpha1.Peer) {
	if !s.Store.Verified() { // what it read here could be of the past, or nothing
		wire.WriteReply(s.Log, w, r, nil, &wire.Refusal{Code: http.StatusServiceUnavailable, Message: "this peer does not know yet whether its data is current", Hint: "try another peer"})
		return
	}
	if conn := s.upgradeRequest(w, r, presence.Protocol); conn != nil {
		s.runSession(r.Context(), presence.NewSession(conn, maxHello), worker, roster.ChooseWorkerAddress(worker, r.RemoteAddr))
	}
}

// upgradeRequest switches the request's connection to the protocol; nil if it cannot.
func (s *Server) upgradeRequest(w http.ResponseWriter, r *http.Request, protocol string) net.Conn {
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		wire.WriteReply(s.Log, w, r, nil, &wire.Refusal{Code: http.StatusBadRequest, Message: "the connection must be HTTP/1.1: " + err.Error()})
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
func (s *Server) runSession(ctx context.Context, session *presence.Session, worker *v1alpha1.Peer, at netip.Addr) {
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
			s.Gossip.ReportWorker(gossip.Member{
				Name: name, ServerID: member.ServerID(worker.Spec.ServerID), Addresses: []netip.Addr{at}, Port: uint16(worker.Spec.Port),
				Zone: worker.Spec.Zone, Version: m.Hello.Version, Boot: boot,
			})
			reports.Go(func() { s.sendReports(ctx, own, name) })
			reports.Go(func() {
				s.recordAddress(ctx, worker, at)
				s.keepUplink(ctx, worker, uplinks)
			})
		case m.Bye != "":
			s.Gossip.ReportWorkerStop(name, boot, gossip.Restarting)
		}
		return nil
	})
	if !s.forgetSession(name, own) {
		return // it has connected again
	}
	s.Log.DebugContext(ctx, "the connection to a worker has closed", "worker", name, "err", err)
	if s.Roster.FindPeer(worker.Name) == nil { // it has left, or was removed
		s.Gossip.ReportWorkerStop(name, boot, gossip.Leaving)
	}
	s.Gossip.ReportWorkerLost(name)
}

// replaceSession makes own the worker's connection and ends an older one, whose end may not
// have been noticed yet. It reports false if this daemon stops.
func (s *Server) replaceSession(name member.Name, own *workerSession) bool {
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
func (s *Server) forgetSession(name member.Name, own *workerSession) bool {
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
func (s *Server) sendReports(ctx context.Context, own *workerSession, name member.Name) {
	defer own.end()
	var reporter presence.Reporter
	recorded, authorities := false, "" // those that the worker knows
	for {
		health, records, leader, rotated := s.Gossip.Changed(), s.Roster.Changed(), s.Store.LeaderChanged(), s.Keyring.Changed()
		if s.Roster.FindPeer(string(name)) != nil {
			recorded = true
		} else if recorded {
			return
		}
		report, changed := reporter.NextReport(s.Roster.DescribePeers(), s.Keyring.Load().HashAuthorities(), s.Store.Status().Leader != "")
		if changed && own.Send(presence.Message{Report: &report}) != nil {
			return
		}
		if err := keys.RecordWorkerStep(ctx, s.Store, s.Keyring.Load(), name, authorities); err != nil { // it says the same when it connects again
			s.Log.DebugContext(ctx, "cannot save a worker's progress", "worker", name, "err", err)
		}
		select {
		case <-ctx.Done():
			return
		case authorities = <-own.authorities:
		case <-health:
		case <-records:
		case <-leader:
		case <-rotated:
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(reportPause):
		}
	}
}

// recordAddress writes down that the worker is at another address than before, the one that
// its connection comes from, or that it has come for the first time since it was a full peer.
func (s *Server) recordAddress(ctx context.Context, worker *v1alpha1.Peer, at netip.Addr) {
	if slices.Contains(worker.Spec.Addresses, at.String()) && worker.Annotations[roster.SpecBefore] == "" {
		return
	}
	moved := worker.DeepCopy()
	moved.Spec.Addresses = []string{at.String()}
	delete(moved.Annotations, roster.SpecBefore)
	if _, err := s.Peers.Update(ctx, moved, metav1.UpdateOptions{}); err != nil && !apierrors.IsConflict(err) { // another peer has written it
		s.Log.WarnContext(ctx, "cannot record a worker's new address yet", "worker", worker.Name, "address", at, "err", err)
	}
}
