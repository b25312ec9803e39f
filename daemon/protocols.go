package daemon

import (
	"net/http"
	"slices"

	"skein.dev/skein/apiserver"
	"skein.dev/skein/backup"
	"skein.dev/skein/gossip"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/mesh/apinames"
	"skein.dev/skein/internal/mesh/join"
	"skein.dev/skein/internal/mesh/keys"
	"skein.dev/skein/internal/mesh/report"
	"skein.dev/skein/internal/mesh/snapshot"
	"skein.dev/skein/internal/mesh/witness"
	"skein.dev/skein/internal/mesh/workers"
	"skein.dev/skein/kubelet"
	"skein.dev/skein/link"
)

// protocols are this peer's side of the mesh's own protocols.
type protocols struct {
	tokens    *join.Tokens
	admitter  *join.Server
	workers   *workers.Server
	witnesses *witness.Server
	rotator   *keys.Rotator
	settings  apinames.SettingServer
	snapshots *snapshot.Writer
	schedule  *backup.Server // the schedule of backups, and what became of them
	status    *report.Server
}

// newProtocols makes the servers of the protocols. n is nil on a peer that runs no pods.
func newProtocols(cp *controlPlane, linked *linkedClusters, n *node) *protocols {
	records, apiLog, joinLog := cp.membership, cp.log.With("component", "apiserver"), cp.log.With("component", "join")
	users := keyUsers{pool: cp.pool, api: cp.api, clients: cp.clients}
	var images http.Handler
	if n != nil {
		users.kubelet, images = n.kubelet, n.exchange.ImportedHandler()
	}
	tokens := &join.Tokens{Keyring: cp.keyring, Store: cp.store, Address: cp.machine.Address(), Port: cp.Port}
	admitter := join.NewServer(join.Config{
		Self: cp.record.Name, Keyring: cp.keyring, Settings: cp.record.Settings, Store: cp.store, Tokens: tokens,
		UsedLevel: func() uint32 { return cp.store.Status().FeatureLevel }, Client: cp.client, Peers: cp.peers, View: cp.pool, Log: joinLog,
	})
	witnesses := witness.NewServer(witness.ServerConfig{
		Listener: cp.port.Listener(link.Witness), Tunnels: cp.tunnels, Store: cp.store, Roster: records, Cluster: cp.certs.Cluster, Log: cp.log,
	})
	schedule := &backup.Server{Store: cp.store, Recorded: records.HasRecord, Sealer: cp.api.Sealer()}
	return &protocols{
		tokens: tokens, admitter: admitter, witnesses: witnesses, schedule: schedule,
		workers: workers.NewServer(workers.Config{
			Keyring: cp.keyring, Store: cp.store, Roster: records, Gate: cp.gate, Gossip: cp.pool, Signer: admitter,
			Self: cp.api.ClientConfig(selfUser), Client: cp.client, Peers: cp.peers, Images: images, AdmitRelay: linked.router.Admit, Log: joinLog,
		}),
		rotator: &keys.Rotator{
			Self: cp.record.Name, Fetcher: cp.fetcher, Store: cp.store, View: cp.pool, Peers: cp.peers, Client: cp.client,
			Users: users, HasKey: cp.gate.HasKey, DropWitness: witnesses.Drop, Log: cp.log,
		},
		settings: apinames.SettingServer{
			Store: cp.store, Peers: cp.peers, Client: cp.client, ListPeers: records.ListPeers, Ranges: slices.Concat(cp.ClusterCIDRs, cp.ServiceCIDRs),
		},
		snapshots: &snapshot.Writer{
			Store: cp.store, Keyring: cp.keyring, Settings: cp.record.Settings, Version: cp.version, ListPeers: records.ListPeers, Log: apiLog,
		},
		status: &report.Server{
			Self: cp.record.Name, Cluster: cp.certs.Cluster().ID, Port: cp.Port, FencingTime: cp.FencingTime,
			Store: cp.store, View: cp.pool, Roster: records, Nodes: cp.informers.Core().V1().Nodes().Lister(), Backups: schedule,
			MeasureStore: cp.quota.Measure, FirstExpiry: cp.certs.FirstExpiry, OwnConditions: cp.troubles.nodeConditions,
			Links: linked.links.Describe, Witnesses: witnesses.Describe, IsOfSibling: cp.standing.IsOfSibling, Log: apiLog,
		},
	}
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
