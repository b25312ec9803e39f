package daemon

import (
	"context"
	"errors"
	"net/http"
	"slices"

	rbacv1 "k8s.io/api/rbac/v1"

	clustersetapi "skein.dev/skein/api/clusterset"
	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/rotation"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/api/status"
	"skein.dev/skein/apiserver"
	"skein.dev/skein/backup"
	"skein.dev/skein/clusterset"
	"skein.dev/skein/dashboard"
	"skein.dev/skein/gossip"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/backupfile"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/internal/mesh/apinames"
	"skein.dev/skein/internal/mesh/fence"
	"skein.dev/skein/internal/mesh/join"
	"skein.dev/skein/internal/mesh/keys"
	"skein.dev/skein/internal/mesh/report"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/mesh/snapshot"
	"skein.dev/skein/internal/mesh/witness"
	"skein.dev/skein/internal/mesh/workers"
	"skein.dev/skein/kubelet"
	"skein.dev/skein/link"
	"skein.dev/skein/logs/loki"
	"skein.dev/skein/upgrade"
)

// makeRoster makes what follows the Peer objects. Until it runs, the gate admits peers by their certificates alone.
func (p *peer) makeRoster(context.Context) error {
	p.membership = roster.New(roster.Config{
		Client: p.peers, Store: p.store, Gossip: p.pool, Gate: p.gate, Network: p.feed,
		Forget: fence.Losses{Store: p.store}.ForgetLoss, Log: p.log.With("component", "membership"),
		Save: func(all []*v1alpha1.Peer) error {
			err := p.standing.SaveSeeds(all, p.store.Verified)
			if p.fencing == nil {
				return err
			}
			return errors.Join(err, p.fencing.SaveLeasePeers(p.record.ServerID, p.keyring.Mesh(), all))
		},
	})
	return nil
}

// makeProtocols makes this peer's side of the mesh's own protocols. The roster and the node must be there.
func (p *peer) makeProtocols(context.Context) error {
	records, apiLog, joinLog := p.membership, p.log.With("component", "apiserver"), p.log.With("component", "join")
	p.tokens = &join.Tokens{Keyring: p.keyring, Store: p.store, Address: config.DescribeMachine(p.Config).Address(), Port: p.Port}
	p.admitter = join.NewServer(join.Config{
		Self: p.record.Name, Keyring: p.keyring, Settings: p.record.Settings, Store: p.store, Tokens: p.tokens,
		UsedLevel: func() uint32 { return p.store.Status().FeatureLevel }, Client: p.client, Peers: p.peers, View: p.pool, Log: joinLog,
	})
	var images http.Handler
	if p.exchange != nil {
		images = p.exchange.ImportedHandler()
	}
	p.workers = workers.NewServer(workers.Config{
		Keyring: p.keyring, Store: p.store, Roster: records, Gate: p.gate, Gossip: p.pool, Signer: p.admitter,
		Self: p.api.ClientConfig(selfUser), Client: p.client, Peers: p.peers, Images: images, AdmitRelay: p.router.Admit, Log: joinLog,
	})
	p.witnesses = witness.NewServer(witness.ServerConfig{
		Listener: p.port.Listener(link.Witness), Tunnels: p.tunnels, Store: p.store, Roster: records, Cluster: p.certs.Cluster, Log: p.log,
	})
	p.rotator = &keys.Rotator{
		Self: p.record.Name, Fetcher: p.fetcher, Store: p.store, View: p.pool, Peers: p.peers, Client: p.client,
		Users: keyUsers{p.pool, p.api, p.clients, p.kubelet}, HasKey: p.gate.HasKey, DropWitness: p.witnesses.Drop, Log: p.log,
	}
	p.settings = apinames.SettingServer{
		Store: p.store, Peers: p.peers, Client: p.client, ListPeers: records.ListPeers, Ranges: slices.Concat(p.ClusterCIDRs, p.ServiceCIDRs),
	}
	p.snapshots = &snapshot.Writer{
		Store: p.store, Keyring: p.keyring, Settings: p.record.Settings, Version: p.version, ListPeers: records.ListPeers, Log: apiLog,
	}
	p.schedule = &backup.Server{Store: p.store, Recorded: records.HasRecord, Sealer: p.api.Sealer()}
	p.status = &report.Server{
		Self: p.record.Name, Cluster: p.certs.Cluster().ID, Port: p.Port, FencingTime: p.FencingTime,
		Store: p.store, View: p.pool, Roster: records, Nodes: p.informers.Core().V1().Nodes().Lister(), Backups: p.schedule,
		MeasureStore: p.quota.Measure, FirstExpiry: p.certs.FirstExpiry, OwnConditions: p.troubles.nodeConditions,
		Links: p.linked.Describe, Witnesses: p.witnesses.Describe, IsOfSibling: p.standing.IsOfSibling, Log: apiLog,
	}
	return nil
}

// listHandlers returns the mesh's own paths of the API.
func (p *peer) listHandlers() []apiserver.Handler {
	links, schedule := serveLater(&p.linked, (*clusterset.Links).ServeHTTP), serveLater(&p.schedule, (*backup.Server).ServeHTTP)
	return []apiserver.Handler{
		// A joiner has no certificate yet, only a token, which its handler checks.
		{Path: identity.JoinPath, Handler: serveLater(&p.admitter, (*join.Server).ServeHTTP), Open: true},
		{Path: identity.WitnessJoinPath, Handler: serveLater(&p.admitter, (*join.Server).ServeWitnessJoin), Open: true},
		{Path: identity.WitnessPath, Handler: serveLater(&p.admitter, (*join.Server).ServeWitnessRemoval)},
		{Path: identity.WorkerPath, Handler: serveLater(&p.workers, (*workers.Server).ServeHTTP), Open: true}, // its certificate may have expired
		{Path: workers.PodsPath, Handler: serveLater(&p.workers, (*workers.Server).ServePods), Open: true},
		{Path: workers.ImagesPath + "/", Handler: serveLater(&p.workers, (*workers.Server).ServeImages), Open: true},
		{Path: workers.RelayPath, Handler: serveLater(&p.workers, (*workers.Server).ServeRelay), Open: true},
		{Path: clustersetapi.Path, Handler: links},
		{Path: clustersetapi.Path + "/", Handler: links},
		{Path: identity.TokensPath, Handler: serveLater(&p.tokens, (*join.Tokens).ServeHTTP)},
		{Path: setting.Path, Handler: serveLater(&p.settings, apinames.SettingServer.ServeHTTP)},
		{Path: join.ReadmitPath, Handler: serveLater(&p.admitter, (*join.Server).ServeReadmission)},
		{Path: status.Path, Handler: serveLater(&p.status, (*report.Server).ServeHTTP)},
		{Path: logsearch.Path, Handler: http.HandlerFunc(p.serveLogs)},
		{Path: loki.Path, Handler: http.HandlerFunc(p.serveLogs)},
		{Path: dashboard.OwnNamespacesPath, Handler: dashboard.OwnNamespaces(func(yield func(*rbacv1.RoleBinding) bool) { p.api.RoleBindings()(yield) })},
		{Path: rotation.Path, Handler: serveLater(&p.rotator, (*keys.Rotator).ServeHTTP)},
		{Path: upgrade.Path, Handler: serveLater(&p.programs, (*upgrade.Server).ServeHTTP), Unbounded: true},
		{Path: backupfile.Path, Handler: serveLater(&p.snapshots, (*snapshot.Writer).ServeHTTP), Unbounded: true},
		{Path: PastRevisionPath, Handler: snapshot.PastRevisionServer{RevisionBefore: p.store.RevisionBefore}},
		{Path: backup.Path, Handler: schedule},
		{Path: backup.KeptPath, Handler: schedule},
	}
}

// serveLater returns a handler for a server that does not exist yet. The API must be given its handlers
// when it is made, and these servers are its clients. All of them are there before the API serves.
func serveLater[T any](server *T, serve func(T, http.ResponseWriter, *http.Request)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { serve(*server, w, r) })
}

// keyUsers implements keys.Users.
type keyUsers struct {
	pool    *gossip.Pool
	api     *apiserver.Server
	clients *link.Clients
	kubelet *kubelet.Kubelet // nil: the peer runs no pods
}

func (u keyUsers) UseKeys(k *identity.Keyring) error {
	if err := u.pool.SetKeys(k.GossipKeys()); err != nil {
		return err
	}
	return u.api.SetSealingKeys(keys.SealingKeys(k))
}

func (u keyUsers) RenewTokens() {
	if u.kubelet != nil {
		u.kubelet.RenewTokens()
	}
}

func (u keyUsers) CloseClients() { u.clients.CloseAll() }
