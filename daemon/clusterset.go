package daemon

import (
	"context"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/clusterset"
	"skein.dev/skein/clusterset/tunnel"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/mesh/keys"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/mesh/wire"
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
	dialer, err := link.NewDialer(p.certs.Credentials(p.gate.Authorize))
	if err != nil {
		return err
	}
	router := clusterset.RouterConfig{
		Kit: kit, Machines: func() []tunnel.Neighbor { return listNeighbors(p.membership.ListPeers()) }, Report: p.troubles.reporterFor("links-interface"),
		Dial: func(ctx context.Context, name string) (net.Conn, error) {
			to := p.membership.FindPeer(name)
			if to == nil {
				return nil, roster.ErrUnknownPeer
			}
			conn, err := dialer.Dial(ctx, roster.FindPort(to).String(), link.Relay, member.ServerID(to.Spec.ServerID))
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
		HasQuorum: func() bool { s := p.store.Status(); return s.Quorum && s.Frozen == "" }, Peers: p.membership.ListPorts, SignUser: linkedUsers{p.keyring}.sign,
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

// runImporter runs the importer beside the controllers, whose progress alone keeps the role.
func runImporter(ctx context.Context, importer *clusterset.Importer, report func(error)) error {
	defer report(nil)
	for ctx.Err() == nil { // an error would end the role of all controllers
		if err := importer.Run(ctx); err != nil {
			report(fmt.Errorf("nothing is imported from linked clusters: %w", err))
			_ = sleep.For(ctx, 5*time.Second) // the loop sees ctx
			report(nil)
		}
	}
	return nil
}

// linkedUsers signs the certificates with which linked meshes use this one's API.
type linkedUsers struct{ keyring *keys.Keyring }

func (u linkedUsers) sign(user, group string, publicKey []byte, ttl time.Duration) (chain, ca []byte, err error) {
	key, err := x509.ParsePKIXPublicKey(publicKey)
	if err != nil {
		return nil, nil, fmt.Errorf("read public key: %w", err)
	}
	k := u.keyring.Load()
	chain, err = k.SignClient(user, []string{group}, key, time.Now(), ttl)
	return chain, k.CAPEM(identity.Serving), err
}

// listNeighbors returns the machines that may send packets for linked meshes.
func listNeighbors(peers []*v1alpha1.Peer) (all []tunnel.Neighbor) {
	for _, p := range peers {
		all = append(all, tunnel.Neighbor{Name: p.Name, ID: p.Spec.ServerID, Ranges: roster.ParseValidPrefixes(p.Spec.PodCIDRs), Worker: p.Spec.Class == v1alpha1.Worker})
	}
	return all
}

// serveRelays hands the connections of other full peers to the router until ctx ends.
func serveRelays(ctx context.Context, port net.Listener, router *clusterset.Router, log *slog.Logger) error {
	return wire.ServePeers(ctx, port, log, func(c *link.Conn) {
		if router.Admit(c, string(c.Remote().Name), string(c.RemoteServerID())) != nil {
			_ = c.Close() // it dials again
		}
	})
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
			for _, name := range w.peers.ListAnswering() {
				all = append(all, tunnel.Neighbor{Name: name})
			}
			return all
		},
		Dial: w.peers.DialRelay,
	})
	return err
}
