package daemon

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"k8s.io/client-go/kubernetes"

	"skein.dev/skein/api/history"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/metrics"
	"skein.dev/skein/apiserver"
	"skein.dev/skein/apiserver/kinds"
	"skein.dev/skein/backup"
	"skein.dev/skein/clusterset"
	"skein.dev/skein/identity"
	"skein.dev/skein/ingress"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/internal/mesh/fence"
	"skein.dev/skein/internal/mesh/keys"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/storequota"
	"skein.dev/skein/link"
	"skein.dev/skein/logs/collect"
	"skein.dev/skein/network"
)

// selfUser is the identity of the API server and of what the daemon does for
// the mesh itself.
const selfUser = "system:apiserver"

// controlPlane is a full peer's API server over its replica, with the daemon's own clients of it. All
// other components of the peer are made from it.
type controlPlane struct {
	*clusterAccess
	*peerIdentity
	*replica
	apiInputs

	api        *apiserver.Server
	peers      roster.Client  // as selfUser, for Peer objects
	membership *roster.Roster // joins Peer objects with gossip's health
}

// apiInputs are made before the API server, which shares them with later components.
type apiInputs struct {
	quota          *storequota.Meter
	history        *history.Mesh // metrics and logs of all machines
	ingressMetrics *ingress.Metrics
	auditCopy      *collect.Audit // audit lines for the log search; nil: there are none
}

// newControlPlane makes the API server and the roster. Until that runs, the gate admits peers by their
// certificates alone.
func newControlPlane(b *base, id *peerIdentity, r *replica, clients *link.Clients, late *latePeer) (*controlPlane, error) {
	own, feed := metrics.New(b.version), &network.Feed{}
	in := apiInputs{
		quota: newQuotaMeter(r.store, late), history: newHistoryMesh(b, r.pool, id.certs, late),
		ingressMetrics: ingress.NewMetrics(), auditCopy: newAuditCopy(b),
	}
	promQL, queryMetrics := newMonitorAPI(b.History.Monitoring, in.history, late.allowRequest)
	c := configureAPI(b, id, r, clients)
	c.Handlers, c.QueryMetrics = append(promQL, late.listHandlers(r.store)...), queryMetrics
	c.MeasureStore, c.Metrics = in.quota.Measure, metrics.Group{own.Group(), late, in.ingressMetrics}
	c.Endpoints, c.DNS.Machines, c.MetricsServices = late.listAPIEndpoints, late.listNodeAddresses, listMetricsServices(late)
	if in.auditCopy != nil {
		c.AuditCopy = in.auditCopy
	}
	api, err := apiserver.New(c)
	if err != nil {
		return nil, err
	}
	self := api.ClientConfig(selfUser)
	self.Wrap(own.CountRequests)
	client, err := kubernetes.NewForConfig(self)
	if err != nil {
		return nil, fmt.Errorf("make client: %w", err)
	}
	peers, err := roster.NewClient(api.ClientConfig(selfUser))
	if err != nil {
		return nil, err
	}
	return &controlPlane{
		clusterAccess: &clusterAccess{
			base: b, clientConfig: api.ClientConfig, client: client, informers: api.Informers(client), replicaVerified: r.store.Verified,
			view: r.pool, feed: feed, uplink: &roster.Uplink{}, clients: clients,
		},
		peerIdentity: id, replica: r, apiInputs: in, api: api, peers: peers,
		membership: roster.New(roster.Config{
			Client: peers, Store: r.store, Gossip: r.pool, Gate: id.gate, Network: feed,
			Forget: fence.Losses{Store: r.store}.ForgetLoss, Log: b.log.With("component", "membership"),
			Save: func(all []*v1alpha1.Peer) error {
				return errors.Join(id.standing.SaveSeeds(all, r.store.Verified), late.saveLeasePeers(all))
			},
		}),
	}, nil
}

// configureAPI returns the settings of the API server that need none of its clients.
func configureAPI(b *base, id *peerIdentity, r *replica, clients *link.Clients) apiserver.Config {
	frontProxy := b.machine.Keys().Path(identity.UseFrontProxy)
	return apiserver.Config{
		Peer: b.record.Name, Store: r.store, CheckDisk: r.store.CheckDisk, CheckClock: r.store.CheckClock, Kinds: kinds.All(),
		Listener: r.port.API(), WrapListener: func(api http.Handler) http.Handler { return clients.ChargeRequests(serveBrowsers(api, b.Dashboard)) },
		TLS:      newServingTLS(b.API, id.certs, identity.UseAPIServer),
		ClientCA: id.keyring.Trusted(identity.Clients), IsRevoked: id.gate.IsRevoked, UntilRevoked: id.gate.UntilRevoked,
		ServiceAccountKey:  id.keyring.Load().ServiceAccount,
		FrontProxy:         apiserver.FrontProxy{CertFile: frontProxy, KeyFile: frontProxy, CA: id.keyring.Trusted(identity.FrontProxy)},
		AuthenticationFile: b.AuthenticationConfig, AuthorizationFile: b.AuthorizationConfig,
		TokenWebhook: apiserver.TokenWebhook{File: b.TokenWebhookConfig, Version: b.TokenWebhookVersion},
		Sealing:      keys.SealingKeys(id.keyring.Load()), ServiceCIDRs: b.ServiceCIDRs, PodCIDRs: b.ClusterCIDRs, NodePorts: config.ParseNodePorts(b.Config),
		Kubelet: apiserver.Kubelet{
			TLS: asClient(id.certs, identity.UseKubeletClient), CA: id.keyring.Trusted(identity.Serving), Port: int32(b.NodePort),
		},
		SealedKeys:    []string{backup.ScheduleKey, clusterset.RecordKey},
		EnablePlugins: b.API.EnablePlugins, DisablePlugins: b.API.DisablePlugins, CheckSchedulerConfig: config.CheckSchedulerConfig,
		AdmissionFile: b.API.AdmissionFile, EncryptionFile: b.API.EncryptionFile, Audit: b.API.Audit,
		MaxReads: b.API.MaxReads, MaxWrites: b.API.MaxWrites, RequestTimeout: b.API.RequestTimeout,
		ShutdownDelay: b.API.ShutdownDelay, GoawayChance: b.API.GoawayChance, HSTS: b.API.HSTS, Profiling: b.API.Profiling,
		EndpointsChanged: r.pool.Changed, Members: r.pool, Known: knowClients(clients), Log: b.log.With("component", "apiserver"),
		DNS: apiserver.DNS{Addresses: b.record.Settings.DNSAddresses()},
	}
}

// whenAuthorized delays run until the API has the RBAC rules of its user: in a new
// cluster roles are assigned before the first permissions are written.
func (cp *controlPlane) whenAuthorized(run func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		if cp.api.Ready(ctx) != nil {
			return nil //nolint:nilerr // ctx has ended
		}
		return run(ctx)
	}
}
