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
	"skein.dev/skein/internal/mesh/workers"
	"skein.dev/skein/link"
)

// clustersetUser is a service account, as the controllers' users are: only their writes are fenced.
const clustersetUser = "system:serviceaccount:kube-system:clusterset-controller"

// linkedClusters is a full peer's side of the links to other meshes.
type linkedClusters struct {
	router   *clusterset.Router // of packets for them
	links    *clusterset.Links
	importer *clusterset.Importer // of their Services and Deployments
}

// newLinkedClusters makes what links this mesh to others. Until it has a link all of it only waits.
func newLinkedClusters(ctx context.Context, cp *controlPlane) (*linkedClusters, error) {
	kits := cp.newKits()
	kit, err := kits.makeKit(ctx, cp.eventSource("clusterset"), clustersetUser)
	if err != nil {
		return nil, err
	}
	dialer, err := link.NewDialer(cp.certs.Credentials(cp.gate.Authorize))
	if err != nil {
		return nil, err
	}
	routing := clusterset.RouterConfig{
		Kit: kit, Machines: func() []tunnel.Neighbor { return listNeighbors(cp.membership.ListPeers()) }, Report: cp.troubles.reporterFor("links-interface"),
		Dial: func(ctx context.Context, name string) (net.Conn, error) {
			to := cp.membership.FindPeer(name)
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
	if !cp.APIOnly() {
		routing.PodCIDRs = cp.record.PodCIDRs
	}
	router, err := clusterset.NewRouter(routing)
	if err != nil {
		return nil, err
	}
	links, err := clusterset.NewLinks(clusterset.Config{
		Kit: kit, API: kits.config(clustersetUser), Router: router, Store: cp.store, Sealer: cp.api.Sealer(), View: cp.pool,
		HasQuorum: func() bool { s := cp.store.Status(); return s.Quorum && s.Frozen == "" }, Peers: cp.membership.ListPorts, SignUser: linkedUsers{cp.keyring}.signUser,
		PodRanges: cp.ClusterCIDRs, ServiceRanges: cp.ServiceCIDRs,
		Incarnations: func() []string {
			c := cp.keyring.Load().Cluster
			return append([]string{c.Incarnation}, c.Continues...)
		},
	})
	if err != nil {
		return nil, err
	}
	return &linkedClusters{router: router, links: links, importer: links.NewImporter()}, nil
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

func (u linkedUsers) signUser(user, group string, publicKey []byte, ttl time.Duration) (chain, ca []byte, err error) {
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

// newWorkerRouter makes the worker's way to linked meshes, which leads through its full peers.
func newWorkerRouter(ctx context.Context, a *clusterAccess, peers *workers.FullPeers) (*clusterset.Router, error) {
	kit, err := a.newKits().makeKit(ctx, a.eventSource("clusterset"), clustersetUser)
	if err != nil {
		return nil, err
	}
	return clusterset.NewRouter(clusterset.RouterConfig{
		Kit: kit, PodCIDRs: a.record.PodCIDRs, Worker: true, Report: a.troubles.reporterFor("links-interface"),
		Machines: func() (all []tunnel.Neighbor) {
			for _, name := range peers.ListAnswering() {
				all = append(all, tunnel.Neighbor{Name: name})
			}
			return all
		},
		Dial: peers.DialRelay,
	})
}
