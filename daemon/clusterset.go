package daemon

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/role"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/clusterset"
	"skein.dev/skein/clusterset/tunnel"
	"skein.dev/skein/identity"
	"skein.dev/skein/link"
)

// clustersetUser is a service account, as the controllers' users are: only their writes are fenced.
const clustersetUser = "system:serviceaccount:kube-system:clusterset-controller"

// makeClusterset makes what links this mesh to others. Until it has a link all of it only waits.
func (p *peer) makeClusterset(ctx context.Context) error {
	kits := p.newKits()
	kit, err := kits.makeKit(ctx, p.eventSource("clusterset"), clustersetUser)
	if err != nil {
		return err
	}
	dialer, err := link.NewDialer(p.linkCredentials())
	if err != nil {
		return err
	}
	router := clusterset.RouterConfig{
		Kit: kit, Machines: p.membership.listNeighbors, Report: p.troubles.reporterFor("links-interface"),
		Dial: func(ctx context.Context, name string) (net.Conn, error) {
			to := p.membership.findPeer(name)
			if to == nil {
				return nil, errUnknownPeer
			}
			conn, err := dialer.Dial(ctx, findPort(to).String(), link.Relay, member.ServerID(to.Spec.ServerID))
			if err != nil {
				return nil, err
			}
			return conn, nil
		},
	}
	if !p.APIOnly() {
		router.PodCIDRs = p.record.PodCIDRs
	}
	if p.router, err = clusterset.NewRouter(router); err != nil {
		return err
	}
	p.linked, err = clusterset.NewLinks(clusterset.Config{
		Kit: kit, API: kits.config(clustersetUser), Router: p.router, Store: p.store, Sealer: p.api.Sealer(), View: p.pool,
		HasQuorum: func() bool { s := p.store.Status(); return s.Quorum && s.Frozen == "" }, Peers: p.membership.listPorts, SignUser: p.signLinkedUser,
		PodRanges: p.ClusterCIDRs, ServiceRanges: p.ServiceCIDRs,
		Incarnations: func() []string {
			c := p.keyring.Load().Cluster
			return append([]string{c.Incarnation}, c.Continues...)
		},
	})
	if err == nil {
		p.importer = p.linked.NewImporter()
	}
	return err
}

// runImporter runs it beside the controllers, whose progress alone keeps the role.
func (p *peer) runImporter(ctx context.Context, _ role.Fence, _ func()) error {
	report := p.troubles.reporterFor("importer")
	defer report(nil)
	for ctx.Err() == nil { // an error would end the role of all controllers
		if err := p.importer.Run(ctx); err != nil {
			report(fmt.Errorf("nothing is imported from linked clusters: %w", err))
			_ = sleep.For(ctx, 5*time.Second) // the loop sees ctx
			report(nil)
		}
	}
	return nil
}

func (p *peer) signLinkedUser(user, group string, publicKey []byte, ttl time.Duration) (chain, ca []byte, err error) {
	key, err := x509.ParsePKIXPublicKey(publicKey)
	if err != nil {
		return nil, nil, fmt.Errorf("read public key: %w", err)
	}
	k := p.keyring.Load()
	chain, err = k.SignClient(user, []string{group}, key, time.Now(), ttl)
	return chain, k.CAPEM(identity.Serving), err
}

// findPort returns where a peer on record is dialed.
func findPort(p *v1alpha1.Peer) netip.AddrPort {
	a, _ := netip.ParseAddr(p.Spec.Addresses[0]) // the API has checked it
	return netip.AddrPortFrom(a, uint16(p.Spec.Port))
}

// listPorts returns where the full peers are dialed, by name.
func (m *membership) listPorts() map[string]netip.AddrPort {
	all := map[string]netip.AddrPort{}
	for _, p := range m.listPeers() {
		if p.Spec.Class != v1alpha1.Worker {
			all[p.Name] = findPort(p)
		}
	}
	return all
}

// listNeighbors returns the machines that may send packets for linked meshes.
func (m *membership) listNeighbors() (all []tunnel.Neighbor) {
	for _, p := range m.listPeers() {
		all = append(all, tunnel.Neighbor{Name: p.Name, ID: p.Spec.ServerID, Ranges: parseValidPrefixes(p.Spec.PodCIDRs), Worker: p.Spec.Class == v1alpha1.Worker})
	}
	return all
}

// serveRelays hands the connections of other full peers to the router until ctx ends.
func (p *peer) serveRelays(ctx context.Context) error {
	port := p.port.Listener(link.Relay)
	defer context.AfterFunc(ctx, func() { _ = port.Close() })()
	for {
		c, err := port.Accept()
		if errors.Is(err, net.ErrClosed) && ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return fmt.Errorf("accept relays: %w", err)
		}
		if far, ok := c.(*link.Conn); !ok || p.router.Admit(c, string(far.Remote().Name), string(far.RemoteServerID())) != nil {
			_ = c.Close() // it dials again
		}
	}
}

// workerRelayPath upgrades a worker's request to the connection that link.Relay is between full peers.
const workerRelayPath = identity.WorkerPath + "/relay"

func (p *peer) serveWorkerRelay(w http.ResponseWriter, r *http.Request) {
	worker, err := p.workers.identifyWorker(r)
	if err != nil {
		p.workers.writeReply(w, r, nil, err)
		return
	}
	if conn := p.workers.upgradeRequest(w, r, string(link.Relay)); conn != nil && p.router.Admit(conn, worker.Name, worker.Spec.ServerID) != nil {
		_ = conn.Close() // it dials again
	}
}

// makeRouter makes the worker's way to linked meshes, which leads through its full peers.
func (w *worker) makeRouter(ctx context.Context) error {
	kit, err := w.newKits().makeKit(ctx, w.eventSource("clusterset"), clustersetUser)
	if err != nil {
		return err
	}
	w.router, err = clusterset.NewRouter(clusterset.RouterConfig{
		Kit: kit, PodCIDRs: w.record.PodCIDRs, Worker: true, Report: w.troubles.reporterFor("links-interface"),
		Machines: func() (all []tunnel.Neighbor) {
			for _, name := range w.peers.listAnswering() {
				all = append(all, tunnel.Neighbor{Name: name})
			}
			return all
		},
		Dial: func(ctx context.Context, name string) (net.Conn, error) {
			address, err := w.peers.findAddress(name)
			if err != nil {
				return nil, err
			}
			return w.peers.dialUpgraded(ctx, address, workerRelayPath, string(link.Relay))
		},
	})
	return err
}
