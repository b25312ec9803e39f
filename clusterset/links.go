package clusterset

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"k8s.io/apiserver/pkg/storage/value"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/status"
	"skein.dev/skein/api/store"
	"skein.dev/skein/clusterset/tunnel"
)

// Config configures the Links of a full peer. All fields are required.
type Config struct {
	// Kit and API act as the same user.
	Kit component.Kit
	API *rest.Config

	Router *Router
	Store  store.Store
	Sealer value.Transformer
	View   member.View
	// HasQuorum reports whether this peer follows a leader of the store.
	HasQuorum func() bool
	// Incarnations returns the mesh's present one, and after it those that it has recovered.
	Incarnations func() []string
	// Peers returns where the full peers are dialed.
	Peers func() map[string]netip.AddrPort
	// PodRanges and ServiceRanges are the whole mesh's.
	PodRanges, ServiceRanges []netip.Prefix
	// SignUser returns a client certificate for a public key in PKIX form, and the authorities of the API's
	// servers, both in PEM.
	SignUser func(user, group string, publicKey []byte, ttl time.Duration) (chain, ca []byte, err error)
}

// Links keeps a full peer connected to the peers of linked meshes, answers them, and serves the API paths of
// links. It is safe for concurrent use.
type Links struct {
	cfg     Config
	name    string // this peer's
	source  *source
	record  atomic.Pointer[record] // as the replica has it
	loading sync.Mutex             // held while record is replaced

	mu       sync.Mutex                // guards the fields below
	failures map[string]error          // of the last attempt to dial, by the link's id
	reached  map[string]netip.AddrPort // where one has last succeeded, likewise
	catalogs map[string]int            // how many are being sent, by the link's name
}

// NewLinks takes its informers from the kit.
func NewLinks(cfg Config) (*Links, error) {
	source, err := newSource(cfg)
	if err != nil {
		return nil, err
	}
	k := &Links{
		cfg: cfg, name: string(cfg.Kit.Peer), source: source,
		failures: map[string]error{}, reached: map[string]netip.AddrPort{}, catalogs: map[string]int{},
	}
	k.record.Store(&record{})
	cfg.Router.answer = k.answerRequest
	return k, nil
}

// Run follows the record of links and keeps the connections until ctx ends. Then it returns nil.
func (k *Links) Run(ctx context.Context) error {
	g, own := errgroup.WithContext(ctx)
	g.Go(func() error { return k.followRecord(own) })
	g.Go(func() error { k.keepConnected(own); return nil })
	if err := g.Wait(); ctx.Err() == nil {
		return err
	}
	return nil
}

func (k *Links) followRecord(ctx context.Context) error {
	for {
		watch, err := k.cfg.Store.Watch(RecordKey, true, k.cfg.Store.Local().Revision())
		if err != nil {
			return fmt.Errorf("watch record of links: %w", err)
		}
		if err = k.loadRecord(ctx); err == nil {
			_, _, err = watch.Next(ctx, true)
		}
		if watch.Close(); err != nil && !errors.Is(err, store.ErrCompacted) {
			return err
		}
	}
}

// loadRecord puts the replica's record in force. Sessions of links that are gone end before it returns.
func (k *Links) loadRecord(ctx context.Context) error {
	k.loading.Lock()
	defer k.loading.Unlock()
	r, err := k.readRecord(ctx, k.cfg.Store.Local())
	if err != nil {
		return err
	}
	k.record.Store(r)
	ranges := map[string][]netip.Prefix{}
	for _, l := range k.listInForce() {
		ranges[l.Name] = l.Ranges
	}
	k.closeRemoved()
	k.cfg.Router.tunnel.SetLinks(ranges)
	return nil
}

func (k *Links) listInForce() []link { return k.record.Load().listInForce(k.cfg.Incarnations()) }

func (k *Links) closeRemoved() {
	all := k.listInForce()
	k.cfg.Router.tunnel.CloseIf(func(far tunnel.Neighbor) bool {
		return far.Link != "" && !slices.ContainsFunc(all, func(l link) bool { return l.ID == far.ID })
	})
}

// keepConnected dials every address of every link, until ctx ends. Which of them answer is up to firewalls.
func (k *Links) keepConnected(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	dials := newDialer(&running)
	for ctx.Err() == nil {
		changed, want := k.cfg.Router.tunnel.Changed(), map[string]func(context.Context){}
		var again <-chan time.Time
		for _, l := range k.listInForce() {
			for at, peer := range l.listAddresses() {
				want[l.ID+"/"+at.String()] = func(ctx context.Context) { k.connectLinked(ctx, l, at, peer) }
			}
			again = time.After(time.Second)
		}
		if again != nil {
			k.cfg.Router.tunnel.SetSummary(k.summarizeMesh())
		}
		dials.keepRunning(ctx, want)
		k.closeRemoved() // one may have been admitted just before its link was removed
		select {
		case <-ctx.Done():
		case <-changed:
		case <-again:
		}
	}
}

// listAddresses returns where the mesh is dialed, each with the name of the peer there if that is known.
func (l *link) listAddresses() map[netip.AddrPort]string {
	all := map[netip.AddrPort]string{}
	for _, at := range l.Extra {
		all[at] = ""
	}
	for name, at := range l.Peers {
		all[at] = name
	}
	return all
}

// connectLinked runs one session to the peer at an address, unless that peer has dialed this one.
func (k *Links) connectLinked(ctx context.Context, l link, at netip.AddrPort, peer string) {
	if slices.ContainsFunc(k.cfg.Router.tunnel.ListNeighbors(), func(n tunnel.Neighbor) bool { return n.ID == l.ID && n.Name == peer }) {
		return
	}
	conn, peer, err := k.dialLinked(ctx, l, at)
	if ctx.Err() == nil {
		k.noteAttempt(l, at, err)
	}
	if err == nil {
		k.cfg.Router.serveSession(ctx, conn, tunnel.Neighbor{Link: l.Name, Name: peer, ID: l.ID, Ranges: l.Ranges}, true)
	}
}

func (k *Links) noteAttempt(l link, at netip.AddrPort, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.failures[l.ID] = err; err == nil {
		k.reached[l.ID] = at
	}
}

func (k *Links) summarizeMesh() tunnel.Summary {
	s := tunnel.Summary{Quorum: k.hasQuorum(), Peers: k.listOwnPeers()}
	for _, p := range k.cfg.View.Peers() {
		if p.State != member.Left {
			s.Machines++
		}
		if p.State != member.Left && p.State != member.Dead {
			s.Alive++
		}
	}
	return s
}

// hasQuorum reports whether what this peer says of the mesh is current.
func (k *Links) hasQuorum() bool { return k.cfg.Store.Verified() && k.cfg.HasQuorum() }

// listOwnPeers returns as many full peers as a linked mesh takes.
func (k *Links) listOwnPeers() map[string]netip.AddrPort {
	all := k.cfg.Peers()
	for _, name := range slices.Sorted(maps.Keys(all))[min(len(all), tunnel.MaxPeers):] {
		delete(all, name)
	}
	return all
}

// recordPeers notes where the peers of linked meshes are now, for the time when no connection is left to tell.
func (k *Links) recordPeers(ctx context.Context) error {
	routes, _ := k.cfg.Router.tunnel.Routes()
	for _, l := range k.listInForce() {
		route := routes[l.Name]
		if route == nil || route.Mesh == nil || !route.Mesh.Quorum || len(route.Mesh.Peers) == 0 || reflect.DeepEqual(route.Mesh.Peers, l.Peers) {
			continue
		}
		err := k.changeRecord(ctx, func(r *record) error {
			if now := r.findNamed(l.Name); now != nil && now.ID == l.ID {
				now.Peers = route.Mesh.Peers
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// Describe returns the links as this peer sees them. It needs no quorum.
func (k *Links) Describe() status.Links {
	r := k.record.Load()
	routes, _ := k.cfg.Router.tunnel.Routes()
	out := status.Links{Name: r.Name, Links: []status.Link{}}
	for _, l := range r.Links {
		row := status.Link{Name: l.Name, Pods: l.Ranges, Users: l.Users}
		route := cmp.Or(routes[l.Name], &tunnel.Route{})
		row.Since, row.Gateways = route.Since, route.Gateways
		if route.Mesh != nil {
			row.Machines, row.Alive = route.Mesh.Machines, route.Mesh.Alive
		}
		row.State, row.Trouble = k.diagnoseLink(r, l, route.Mesh)
		out.Links = append(out.Links, row)
	}
	slices.SortFunc(out.Links, func(a, b status.Link) int { return cmp.Compare(a.Name, b.Name) })
	return out
}

func (k *Links) diagnoseLink(r *record, l link, mesh *tunnel.Summary) (status.LinkState, *status.Trouble) {
	troubled := func(state status.LinkState, message, remedy string) (status.LinkState, *status.Trouble) {
		return state, &status.Trouble{Reason: string(state), Message: message, Remedy: remedy}
	}
	remove := "`skein link remove " + l.Name + "`"
	switch {
	case r.isSuspended(k.cfg.Incarnations()):
		return troubled(status.LinkSuspended, "this cluster was restored from a backup", "if the original cluster is permanently gone, run `skein link resume`; otherwise "+remove)
	case l.RemoteKey == nil && time.Now().After(l.Expires):
		return troubled(status.LinkExpired, "its token expired before it was used", "`skein link token "+l.Name+"` creates a new one, or "+remove)
	case l.RemoteKey == nil:
		return status.LinkInvited, nil
	case mesh != nil && mesh.Quorum:
		return status.LinkConnected, nil
	case mesh != nil:
		return troubled(status.LinkNoQuorum, "nothing can be written in that cluster: its pods are still reachable, and its share of Deployments also runs elsewhere", "run `skein status` in that cluster to see why")
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	message := cmp.Or(k.failures[l.ID], errUnanswered).Error()
	return troubled(status.LinkUnreachable, message, "run `skein status` in that cluster; one full peer of each cluster must reach the other on TCP 6443; if it is permanently gone: "+remove)
}
