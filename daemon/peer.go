package daemon

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"strconv"
	"sync/atomic"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/history"
	"skein.dev/skein/api/metrics"
	"skein.dev/skein/apiserver"
	"skein.dev/skein/apiserver/kinds"
	"skein.dev/skein/backup"
	"skein.dev/skein/cloud"
	"skein.dev/skein/clusterset"
	"skein.dev/skein/controllers"
	"skein.dev/skein/gossip"
	"skein.dev/skein/identity"
	"skein.dev/skein/ingress"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/hostaddr"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/mesh/apinames"
	"skein.dev/skein/internal/mesh/join"
	"skein.dev/skein/internal/mesh/keys"
	"skein.dev/skein/internal/mesh/recovery"
	"skein.dev/skein/internal/mesh/report"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/mesh/snapshot"
	"skein.dev/skein/internal/mesh/trial"
	"skein.dev/skein/internal/mesh/witness"
	"skein.dev/skein/internal/mesh/workers"
	"skein.dev/skein/internal/storequota"
	"skein.dev/skein/link"
	"skein.dev/skein/monitor"
	"skein.dev/skein/network"
	"skein.dev/skein/proxy/announce"
	"skein.dev/skein/raftstore"
	"skein.dev/skein/sched"
	"skein.dev/skein/upgrade"
)

// selfUser is the identity of the API server and of what the daemon does for
// the mesh itself.
const selfUser = "system:apiserver"

// peer is one running full peer: all components, and what they share.
//
//	Run → find out whether the mesh still has this peer (package recovery)
//	 ├ removed: end its pods, never start again
//	 ├ forgotten, or its data are lost: become a new server of the store
//	 └ recorded: makeParts → RunParts in the order of startorder.go → parts end in reverse → close
//
// A component gets only what it needs, in the Config of its package. None knows the
// others: they meet in the replicated store, the API and the views of api/member.
type peer struct {
	node

	// These need no store, and are there from the start.
	keyring  *keys.Keyring      // the cluster's authorities: every peer signs for all
	certs    *keys.Certificates // the peer's own, renewed while it runs
	fetcher  *keys.Fetcher      // of keys that it has missed
	gate     *roster.Gate       // decides about links
	standing *recovery.Member   // whether the mesh still has this peer

	port       *link.Port     // the one TCP port; the protocol is chosen by ALPN
	packets    net.PacketConn // gossip's UDP packets, on the same port
	tunnels    *link.Tunnels  // of witnesses
	store      *raftstore.Store
	quota      *storequota.Meter
	pool       *gossip.Pool // who is a member, and healthy
	api        *apiserver.Server
	peers      roster.Client  // as selfUser, for Peer objects
	membership *roster.Roster // joins Peer objects with gossip's health

	// The mesh's protocols; see protocols.go.
	tokens    *join.Tokens
	admitter  *join.Server
	workers   *workers.Server
	witnesses *witness.Server
	rotator   *keys.Rotator
	settings  apinames.SettingServer
	status    *report.Server
	snapshots *snapshot.Writer
	programs  *upgrade.Server // replaces the program of this peer, and passes on what is for others
	prover    trial.Prover

	history        *history.Mesh // metrics and logs of all machines
	monitorAPI     *monitor.API  // PromQL; nil: monitoring is off
	sched          *sched.Scheduler
	control        *controllers.Controllers
	cloud          *cloud.Controllers   // nil: there is no provider, or an external one
	linked         *clusterset.Links    // to other meshes
	importer       *clusterset.Importer // of their Services and Deployments
	announcer      *announce.Announcer  // of addresses of pools and of the API
	suspicions     *announce.Suspicions // the ingress's view of the peers
	schedMetrics   *metrics.Common      // of the scheduler's process and requests
	controlMetrics *metrics.Common      // likewise, of the controllers
	backups        *backup.Keeper
	schedule       *backup.Server // the schedule of backups, and what became of them

	componentsMade  atomic.Bool // its parts exist
	programKept     atomic.Bool // the guard will not go back to the program before
	replicaWasEmpty bool        // the replica was empty when it was opened: its readers wait until it is filled
}

// makeParts makes all components; none runs yet. Each step uses what the steps before it
// have made: the store listens on the port, the API reads the store, and everything
// from the roster on is a client of the API. What was opened is closed if a step fails.
func (p *peer) makeParts(ctx context.Context) error {
	for _, step := range []func(context.Context) error{
		p.openPort, p.openStore, p.makeGossip, p.makeAPI, p.makeRoster, p.makeClusterset, p.makeLogSearcher, p.makeOwnNode,
		p.makeProtocols, p.makePrograms, p.makeAnnouncer, p.makeRoles, p.makeMonitor, p.makeBackups,
	} {
		if err := step(ctx); err != nil {
			p.close(ctx)
			return err
		}
	}
	return nil
}

// close releases what makeParts opened.
func (p *peer) close(ctx context.Context) {
	var errs []error
	if p.store != nil {
		errs = append(errs, p.store.Close())
	}
	if p.packets != nil {
		errs = append(errs, p.packets.Close())
	}
	if p.port != nil {
		errs = append(errs, p.port.Close())
	}
	if err := errors.Join(errs...); err != nil && !errors.Is(err, net.ErrClosed) {
		p.log.WarnContext(ctx, "cannot close all files of the peer", "err", err)
	}
}

// openPort takes the peer's one port, TCP and UDP. It comes first, because an address in
// use ends the start before anything was written.
func (p *peer) openPort(ctx context.Context) error {
	p.feed = &network.Feed{}
	address := net.JoinHostPort("", strconv.Itoa(p.Port))
	p.clients = link.NewAPIClients()
	port, err := link.Open(ctx, link.Config{
		Address: address, Credentials: p.certs.Credentials(p.gate.Authorize), Protocols: p.servedProtocols(), Clients: p.clients, Log: p.log.With("component", "link"),
		Foreign: map[string]func(context.Context, net.Conn) error{
			clusterset.Protocol: func(ctx context.Context, c net.Conn) error { return p.linked.Admit(ctx, c) },
		},
	})
	if errors.Is(err, link.ErrPortInUse) {
		return parts.Fatal(hint.Add(err, "stop what uses it"))
	}
	if err != nil {
		return err
	}
	p.port, p.tunnels = port, port.NewTunnels(link.Raft, link.Peer)
	p.packets, err = link.ListenPacket(ctx, address)
	return err
}

// newLinks returns the dialer to the protocols of other peers. Each component makes its own,
// so that none depends on the connections of another.
func (p *peer) newLinks() (*peerDialer, error) {
	dialer, err := link.NewDialer(p.certs.Credentials(p.gate.Authorize))
	if err != nil {
		return nil, err
	}
	return &peerDialer{dialer: dialer, keyring: p.keyring, certificate: p.certs.PresentCertificate(identity.UsePeer), guardPort: p.GuardPort, nodePort: p.NodePort}, nil
}

// openStore opens the replica. From here on the peer takes part in consensus, though it
// serves no requests before its parts run.
func (p *peer) openStore(context.Context) error {
	l, err := p.newLinks()
	if err != nil {
		return err
	}
	p.store, err = raftstore.Open(raftstore.Config{
		Dir: filepath.Join(p.DataDir, datadir.RaftDir), ServerID: p.record.ServerID, Name: p.record.Name,
		Address: config.DescribeMachine(p.Config).Address(), Bootstrap: p.record.First, Declines: config.DescribeMachine(p.Config).Declines,
		Raft:    witness.ThroughTunnels(l.raftNetwork(p.port, link.Raft), p.tunnels, link.Raft),
		PeerRPC: witness.ThroughTunnels(l.raftNetwork(p.port, link.Peer), p.tunnels, link.Peer), WitnessKeys: p.keyring.ListWitnessKeys,
		Log: p.log.With("component", "store"), OnTrial: func() bool { return !p.programKept.Load() },
	})
	if err != nil {
		return err
	}
	p.replicaVerified = p.store.Verified
	// Of a cluster that exists an empty replica knows no pod. Acted upon, that would end all.
	p.replicaWasEmpty = !p.record.First && p.store.Incarnation() == ""
	return nil
}

// makeGossip makes the membership protocol. It begins with the peers that were last known
// and finds those that have moved by broadcasts, so it needs no quorum.
func (p *peer) makeGossip(context.Context) error {
	l, err := p.newLinks()
	if err != nil {
		return err
	}
	p.pool, err = gossip.New(gossip.Config{
		Self: gossip.Member{
			Name: p.record.Name, ServerID: p.record.ServerID, Addresses: p.Addresses,
			Port: uint16(p.Port), Zone: p.Zone, Version: p.version,
		},
		Keys: p.keyring.Load().GossipKeys(), Mesh: p.keyring.Load().Cluster.ID + "/" + p.keyring.Load().Cluster.Incarnation,
		Packets: p.packets, Streams: p.port.Listener(link.Gossip), Dialer: l, Prober: l,
		Records: roster.SeedMembers(p.record.Seeds), Seeds: p.Seeds,
		Near: func() []net.Addr { return hostaddr.ListBroadcasts(p.Addresses, p.Port) }, Log: p.log.With("component", "gossip"),
	})
	return err
}

// makeAPI makes the API server with the handlers of the mesh's own paths, and the
// clients and informers by which the daemon itself uses it.
func (p *peer) makeAPI(context.Context) error {
	var err error
	log, own := p.log.With("component", "apiserver"), metrics.New(p.version)
	p.quota = newQuotaMeter(p)
	p.history = p.newHistoryMesh()
	p.ingressMetrics = ingress.NewMetrics()
	promQL, queryMetrics := p.makeMonitorAPI()
	p.api, err = apiserver.New(apiserver.Config{
		Peer: p.record.Name, Store: p.store, MeasureStore: p.quota.Measure, CheckDisk: p.store.CheckDisk, CheckClock: p.store.CheckClock, Kinds: kinds.All(),
		Listener: p.port.API(), WrapListener: func(api http.Handler) http.Handler { return p.clients.ChargeRequests(serveBrowsers(api, p.Dashboard)) },
		TLS:      p.toClients(identity.UseAPIServer),
		ClientCA: p.keyring.Trusted(identity.Clients), IsRevoked: p.gate.IsRevoked, UntilRevoked: p.gate.UntilRevoked,
		ServiceAccountKey: p.keyring.Load().ServiceAccount,
		FrontProxy: apiserver.FrontProxy{
			CertFile: config.DescribeMachine(p.Config).Keys().Path(identity.UseFrontProxy), KeyFile: config.DescribeMachine(p.Config).Keys().Path(identity.UseFrontProxy),
			CA: p.keyring.Trusted(identity.FrontProxy),
		},
		AuthenticationFile: p.AuthenticationConfig, AuthorizationFile: p.AuthorizationConfig,
		TokenWebhook: apiserver.TokenWebhook{File: p.TokenWebhookConfig, Version: p.TokenWebhookVersion},
		Sealing:      keys.SealingKeys(p.keyring.Load()), ServiceCIDRs: p.ServiceCIDRs, PodCIDRs: p.ClusterCIDRs, NodePorts: config.ParseNodePorts(p.Config),
		Kubelet: apiserver.Kubelet{
			TLS: asClient(p.certs, identity.UseKubeletClient), CA: p.keyring.Trusted(identity.Serving), Port: int32(p.NodePort),
		},
		Handlers:      append(promQL, p.listHandlers()...),
		SealedKeys:    []string{backup.ScheduleKey, clusterset.RecordKey},
		QueryMetrics:  queryMetrics,
		EnablePlugins: p.API.EnablePlugins, DisablePlugins: p.API.DisablePlugins, CheckSchedulerConfig: config.CheckSchedulerConfig,
		AdmissionFile: p.API.AdmissionFile, EncryptionFile: p.API.EncryptionFile, Audit: p.API.Audit, AuditCopy: p.openAuditCopy(),
		MaxReads: p.API.MaxReads, MaxWrites: p.API.MaxWrites, RequestTimeout: p.API.RequestTimeout,
		ShutdownDelay: p.API.ShutdownDelay, GoawayChance: p.API.GoawayChance, HSTS: p.API.HSTS, Profiling: p.API.Profiling,
		Endpoints:        func() []netip.AddrPort { return p.membership.APIEndpoints() }, // the roster is a client of this server
		EndpointsChanged: p.pool.Changed, Members: p.pool, Known: p.knowClient, Log: log,
		DNS: apiserver.DNS{Addresses: p.record.Settings.DNSAddresses(), Machines: func() []netip.Addr { return p.membership.NodeAddresses() }}, MetricsServices: p.metricsServices(),
		Metrics: metrics.Group{own.Group(), meshMetrics{p}, p.ingressMetrics},
	})
	if err != nil {
		return err
	}
	self := p.api.ClientConfig(selfUser)
	self.Wrap(own.CountRequests)
	if p.client, err = kubernetes.NewForConfig(self); err != nil {
		return fmt.Errorf("make client: %w", err)
	}
	if p.peers, err = roster.NewClient(p.api.ClientConfig(selfUser)); err != nil {
		return err
	}
	p.informers = p.api.Informers(p.client)
	return nil
}

// newKits returns the maker of a component's clients.
func (p *peer) newKits() *kits {
	return &kits{
		peer: p.record.Name, config: p.api.ClientConfig, informers: p.informers,
		replicaVerified: p.store.Verified, metrics: metrics.New(p.version), log: p.log,
	}
}

// makeOwnNode makes what runs pods. An API-only peer has nothing of it.
func (p *peer) makeOwnNode(ctx context.Context) error {
	if p.APIOnly() {
		return nil
	}
	p.view, p.apiReady = p.pool, p.api.Ready
	p.countVoters = func() int { return len(p.store.Status().Voters) }
	serving := p.toClients(identity.UseKubelet)
	serving.ClientAuth = tls.RequestClientCert
	p.nodeAPI = nodeAPI{serving: serving, authorize: p.authorizeNodeAPI, metrics: p.certs.ListMetrics()}
	if err := p.makeEngine(); err != nil {
		return err
	}
	if err := p.makeExchange(); err != nil {
		return err
	}
	if err := p.makeIngress(ctx); err != nil {
		return err
	}
	if err := p.makeNode(ctx, p.newKits); err != nil {
		return err
	}
	p.proxyVIP(p.record.VIP) // before the proxy runs, which would remove it from the kernel
	return nil
}

// waitForNodes waits for the informers that the daemon itself reads.
func (n *node) waitForNodes(ctx context.Context) error {
	if !cache.WaitForCacheSync(ctx.Done(), n.informers.Core().V1().Nodes().Informer().HasSynced) {
		return ctx.Err()
	}
	return nil
}
