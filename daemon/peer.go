package daemon

import (
	"context"
	"crypto/tls"

	"skein.dev/skein/backup"
	"skein.dev/skein/clusterset"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/link"
	"skein.dev/skein/logs"
	"skein.dev/skein/monitor"
	"skein.dev/skein/proxy/announce"
)

// peer is one running full peer: its control plane, and the components that are clients of it.
//
//	Run → find out whether the mesh still has this peer (package recovery)
//	 ├ removed: end its pods, never start again
//	 ├ forgotten, or its data are lost: become a new server of the store
//	 └ recorded: openPeer → RunParts in the order of startorder.go → parts end in reverse → close
//
// It is made in layers, each by one constructor from the layers before it:
//
//	base, peerIdentity → replica → controlPlane → node, protocols, roles, ... → peer
//
// A component gets only what it needs, in the Config of its package. None knows the
// others: they meet in the replicated store, the API and the views of api/member.
type peer struct {
	*controlPlane

	linked    *linkedClusters
	searcher  *logs.Searcher // nil: logging is off
	node      *node          // nil: the peer is only an API server
	protocols *protocols
	upgrader  *upgrader
	announcer *announce.Announcer // of addresses of pools and of the API
	roles     *roles
	recorder  *monitor.Recorder // of metrics; nil: they are not recorded
	backups   *backup.Keeper
}

// openPeer makes all components; none runs yet. What was opened is closed if it fails.
func openPeer(ctx context.Context, b *base, id *peerIdentity) (_ *peer, err error) {
	late, clients := &latePeer{}, link.NewAPIClients()
	r, err := openReplica(ctx, b, id, clients, late)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			closeInReverse(ctx, b.log, r.opened)
		}
	}()
	cp, err := newControlPlane(b, id, r, clients, late)
	if err != nil {
		return nil, err
	}
	p, err := newPeer(ctx, cp)
	if err != nil {
		return nil, err
	}
	late.made.Store(p)
	return p, nil
}

// newPeer makes the clients of the control plane.
func newPeer(ctx context.Context, cp *controlPlane) (*peer, error) {
	linked, err := newLinkedClusters(ctx, cp)
	if err != nil {
		return nil, err
	}
	searcher := newLogSearcher(cp)
	var n *node
	if !cp.APIOnly() {
		if n, err = newPeerNode(ctx, cp, linked.router); err != nil {
			return nil, err
		}
	}
	protocols := newProtocols(cp, linked, n)
	upgrader, err := newUpgrader(cp)
	if err != nil {
		return nil, err
	}
	announcer, err := newAnnouncer(ctx, cp)
	if err != nil {
		return nil, err
	}
	roles, err := newRoles(ctx, cp, protocols.tokens, linked.importer)
	if err != nil {
		return nil, err
	}
	var recorder *monitor.Recorder
	if n != nil && cp.History.Monitoring {
		if recorder, err = newPeerRecorder(ctx, cp, n, roles); err != nil {
			return nil, err
		}
	}
	return &peer{
		controlPlane: cp, linked: linked, searcher: searcher, node: n, protocols: protocols, upgrader: upgrader,
		announcer: announcer, roles: roles, recorder: recorder, backups: newBackupKeeper(ctx, cp, protocols.snapshots),
	}, nil
}

// newPeerNode makes what runs pods on a full peer.
func newPeerNode(ctx context.Context, cp *controlPlane, router *clusterset.Router) (*node, error) {
	e, err := config.NewEngine(cp.Config, "", cp.log.With("component", "engine"))
	if err != nil {
		return nil, err
	}
	exchange, err := newPeerExchange(cp, e)
	if err != nil {
		return nil, err
	}
	in, err := newIngress(ctx, cp)
	if err != nil {
		return nil, err
	}
	peerLogs, err := configurePeerLogs(cp)
	if err != nil {
		return nil, err
	}
	serving := newServingTLS(cp.API, cp.certs, identity.UseKubelet)
	serving.ClientAuth = tls.RequestClientCert
	n, err := newNode(ctx, nodeConfig{
		clusterAccess: cp.clusterAccess, engine: e, exchange: exchange, router: router, ingress: in, peerLogs: peerLogs,
		apiReady: cp.api.Ready, countVoters: func() int { return len(cp.store.Status().Voters) },
		nodeAPI: nodeAPI{serving: serving, authorize: newDelegatedAuth(cp).authorizeNodeAPI, metrics: cp.certs.ListMetrics()},
	})
	if err != nil {
		return nil, err
	}
	n.proxyVIP(cp.record.VIP) // before the proxy runs, which would remove it from the kernel
	return n, nil
}
