package daemon

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	clustersetapi "skein.dev/skein/api/clusterset"
	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/history"
	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/metrics"
	"skein.dev/skein/api/role"
	"skein.dev/skein/api/rotation"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/api/status"
	"skein.dev/skein/apiserver"
	"skein.dev/skein/apiserver/kinds"
	"skein.dev/skein/backup"
	"skein.dev/skein/cloud"
	"skein.dev/skein/clusterset"
	"skein.dev/skein/controllers"
	"skein.dev/skein/dashboard"
	"skein.dev/skein/gossip"
	"skein.dev/skein/identity"
	"skein.dev/skein/ingress"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/hostaddr"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/storequota"
	"skein.dev/skein/link"
	"skein.dev/skein/logs/loki"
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

// peer is one running peer: all components, and what they share.
//
//	Run → find out whether the mesh still has this peer (gone.go)
//	 ├ removed: end its pods, never start again
//	 ├ forgotten, or its data are lost: become a new server of the store (readmit.go, rejoin.go)
//	 └ recorded: makeParts → parts.Run in the order of startorder.go → parts end in reverse → close
//
// A component gets only what it needs, in the Config of its package. None knows the
// others: they meet in the replicated store, the API and the views of api/member.
type peer struct {
	node

	rotating sync.Mutex    // held while keyring is replaced
	keyring  *liveKeyring  // the cluster's authorities: every peer signs for all
	certs    *certificates // the peer's own, renewed while it runs
	links    *link.Links   // to and from other peers

	port            *link.Port     // the one TCP port; the protocol is chosen by ALPN
	packets         net.PacketConn // gossip's UDP packets, on the same port
	store           *raftstore.Store
	quota           *storequota.Meter
	workers         *workerServer
	witnesses       *witnessServer
	tunnels         *link.Tunnels // of witnesses
	pool            *gossip.Pool  // who is a member, and healthy
	membership      *membership   // joins Peer objects with gossip's health
	api             *apiserver.Server
	peers           peerClient      // as selfUser, for Peer objects
	history         *history.Mesh   // metrics and logs of all machines
	monitorAPI      *monitor.API    // PromQL; nil: monitoring is off
	programs        *upgrade.Server // replaces the program of this peer, and passes on what is for others
	sched           *sched.Scheduler
	control         *controllers.Controllers
	cloud           *cloud.Controllers   // nil: there is no provider, or an external one
	linked          *clusterset.Links    // to other meshes
	importer        *clusterset.Importer // of their Services and Deployments
	announcer       *announce.Announcer  // of addresses of pools and of the API
	suspicions      *announce.Suspicions // the ingress's view of the peers
	schedMetrics    *metrics.Common      // of the scheduler's process and requests
	controlMetrics  *metrics.Common      // likewise, of the controllers
	backups         *backup.Keeper
	schedule        *backup.Server // the schedule of backups, and what became of them
	componentsMade  atomic.Bool    // its parts exist
	programKept     atomic.Bool    // the guard will not go back to the program before
	replicaWasEmpty bool           // the replica was empty when it was opened: informers wait until it is filled
	goodbyeOnce     sync.Once      // the others are told once why this daemon ends
	siblings        sync.Map       // server ids that were found in a second cluster; a peer that comes over has a new one
}

// makeParts makes all components; none runs yet. Each step uses what the steps before it
// have made: the store listens on the port, the API reads the store, and everything
// from membership on is a client of the API. What was opened is closed if a step fails.
func (p *peer) makeParts(ctx context.Context) error {
	for _, step := range []func(context.Context) error{
		p.openPort, p.openStore, p.makeGossip, p.makeAPI, p.makeMembership, p.makeClusterset, p.makeLogSearcher, p.makeOwnNode, p.makeAnnouncer, p.makeRoles, p.makeMonitor, p.makeBackups,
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

// linkCredentials returns the peer's certificate and its checks of others. Roots and mesh are
// read for each connection, because certificates and members change while it runs.
func (p *peer) linkCredentials() link.Credentials {
	return link.Credentials{
		Self:        p.record.ServerID,
		Certificate: p.certs.presentCertificate(identity.UsePeer),
		Roots:       func() *x509.CertPool { return p.keyring.Load().Pool(identity.Peers) },
		Mesh: func() link.Mesh {
			return link.Mesh{Cluster: p.keyring.Load().Cluster.ID, Incarnation: p.keyring.Load().Cluster.Incarnation}
		},
		Authorize: func(r link.Remote) error { return p.membership.authorizePeer(r) },
		Links:     p.links,
	}
}

// openPort takes the peer's one port, TCP and UDP. It comes first, because an address in
// use ends the start before anything was written.
func (p *peer) openPort(ctx context.Context) error {
	// Peers may connect as soon as the port runs; membership decides about them.
	p.feed = &network.Feed{}
	p.membership = &membership{networkFeed: p.feed, isNewKey: p.isNewKey, witnessesChanged: make(chan struct{}, 1), log: p.log.With("component", "membership")}
	address := net.JoinHostPort("", strconv.Itoa(p.Port))
	p.clients = link.NewAPIClients()
	port, err := link.Open(ctx, link.Config{
		Address: address, Credentials: p.linkCredentials(), Protocols: p.servedProtocols(), Clients: p.clients, Log: p.log.With("component", "link"),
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
	p.witnesses = &witnessServer{peer: p, lookups: make(chan struct{}, maxWitnessLookups), seen: map[member.ServerID]presenceSince{}}
	p.packets, err = link.ListenPacket(ctx, address)
	return err
}

// newLinks returns the dialer to the protocols of other peers. Each component makes its own,
// so that none depends on the connections of another.
func (p *peer) newLinks() (*peerDialer, error) {
	dialer, err := link.NewDialer(p.linkCredentials())
	if err != nil {
		return nil, err
	}
	return &peerDialer{dialer: dialer, keyring: p.keyring, certificate: p.certs.presentCertificate(identity.UsePeer), guardPort: p.GuardPort, nodePort: p.NodePort}, nil
}

// openStore opens the replica. From here on the peer takes part in consensus, though it
// serves no requests before parts.Run.
func (p *peer) openStore(context.Context) error {
	l, err := p.newLinks()
	if err != nil {
		return err
	}
	p.store, err = raftstore.Open(raftstore.Config{
		Dir: filepath.Join(p.DataDir, datadir.RaftDir), ServerID: p.record.ServerID, Name: p.record.Name,
		Address: p.machine().Address(), Bootstrap: p.record.First, Declines: p.declinedRoles(),
		Raft:    throughTunnels(l.raftNetwork(p.port, link.Raft), p.tunnels, link.Raft),
		PeerRPC: throughTunnels(l.raftNetwork(p.port, link.Peer), p.tunnels, link.Peer), WitnessKeys: p.listWitnessKeys,
		Log: p.log.With("component", "store"), OnTrial: func() bool { return !p.programKept.Load() },
	})
	if err != nil {
		return err
	}
	p.membership.store, p.replicaVerified = p.store, p.store.Verified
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
		Records: seedMembers(p.record.Seeds), Seeds: p.Seeds, Near: func() []net.Addr { return hostaddr.ListBroadcasts(p.Addresses, p.Port) }, Log: p.log.With("component", "gossip"),
	})
	p.membership.pool = p.pool
	return err
}

// makeAPI makes the API server with the handlers of the mesh's own paths, and the
// clients and informers by which the daemon itself uses it.
func (p *peer) makeAPI(context.Context) error {
	var err error
	log, own := p.log.With("component", "apiserver"), metrics.New(p.version)
	tokens := &joinTokens{keyring: p.keyring, store: p.store, at: p.machine().Address(), port: p.Port}
	join := &joinServer{
		self: p.record.Name, keyring: p.keyring, settings: p.record.Settings, store: p.store, level: p.usedLevel, tokens: tokens,
		members: p.pool, slots: make(chan struct{}, maxJoins), log: p.log.With("component", "join"),
	}
	p.workers = &workerServer{joinServer: join, membership: p.membership, pool: p.pool, isCurrent: p.store.Verified, stopped: make(chan struct{})}
	if err = p.makePrograms(); err != nil {
		return err
	}
	p.quota = newQuotaMeter(p)
	p.schedule = &backup.Server{Store: p.store, Recorded: p.membership.hasRecord}
	st := &statusServer{
		self: p.record.Name, cluster: p.keyring.Load().Cluster.ID, store: p.store, quota: p.quota, pool: p.pool, certs: p.certs,
		records: p.membership.addressesByName, apiOnly: p.membership.apiOnly, troubles: p.troubles, backups: p.schedule, log: log, fencingTime: p.FencingTime,
		witnesses: p.witnesses.describeWitnesses, port: p.Port, links: func() status.Links { return p.linked.Describe() },
		siblings: &p.siblings,
	}
	p.history = p.newHistoryMesh()
	p.ingressMetrics = ingress.NewMetrics()
	promQL, queryMetrics := p.makeMonitorAPI()
	p.api, err = apiserver.New(apiserver.Config{
		Peer: p.record.Name, Store: p.store, MeasureStore: p.quota.Measure, CheckDisk: p.store.CheckDisk, CheckClock: p.store.CheckClock, Kinds: kinds.All(),
		Listener: p.port.API(), WrapListener: func(api http.Handler) http.Handler { return p.clients.ChargeRequests(p.serveBrowsers(api)) },
		TLS:      p.toClients(identity.UseAPIServer),
		ClientCA: p.keyring.trusted[identity.Clients], IsRevoked: p.membership.isRevoked, UntilRevoked: p.membership.untilRevoked,
		ServiceAccountKey: p.keyring.Load().ServiceAccount,
		FrontProxy: apiserver.FrontProxy{
			CertFile: p.keyringDir().Path(identity.UseFrontProxy), KeyFile: p.keyringDir().Path(identity.UseFrontProxy),
			CA: p.keyring.trusted[identity.FrontProxy],
		},
		AuthenticationFile: p.AuthenticationConfig, AuthorizationFile: p.AuthorizationConfig,
		TokenWebhook: apiserver.TokenWebhook{File: p.TokenWebhookConfig, Version: p.TokenWebhookVersion},
		Sealing:      sealingKeys(p.keyring.Load()), ServiceCIDRs: p.ServiceCIDRs, PodCIDRs: p.ClusterCIDRs, NodePorts: p.nodePorts(),
		Kubelet: apiserver.Kubelet{
			TLS: p.asClient(identity.UseKubeletClient), CA: p.keyring.trusted[identity.Serving], Port: int32(p.NodePort),
		},
		Handlers:      append(promQL, p.listHandlers(join, tokens, st, log)...),
		SealedKeys:    []string{backup.ScheduleKey, clusterset.RecordKey},
		QueryMetrics:  queryMetrics,
		EnablePlugins: p.API.EnablePlugins, DisablePlugins: p.API.DisablePlugins, CheckSchedulerConfig: checkSchedulerConfig,
		AdmissionFile: p.API.AdmissionFile, EncryptionFile: p.API.EncryptionFile, Audit: p.API.Audit, AuditCopy: p.openAuditCopy(),
		MaxReads: p.API.MaxReads, MaxWrites: p.API.MaxWrites, RequestTimeout: p.API.RequestTimeout,
		ShutdownDelay: p.API.ShutdownDelay, GoawayChance: p.API.GoawayChance, HSTS: p.API.HSTS, Profiling: p.API.Profiling,
		Endpoints: p.membership.apiEndpoints, EndpointsChanged: p.pool.Changed, Members: p.pool, Known: p.knowClient, Log: log,
		DNS: apiserver.DNS{Addresses: p.record.Settings.DNSAddresses(), Machines: p.membership.nodeAddresses}, MetricsServices: p.metricsServices(),
		Metrics: metrics.Group{own.Group(), meshMetrics{p}, p.ingressMetrics},
	})
	if err != nil {
		return err
	}
	p.schedule.Sealer = p.api.Sealer()
	self := p.api.ClientConfig(selfUser)
	self.Wrap(own.CountRequests)
	if p.client, err = kubernetes.NewForConfig(self); err != nil {
		return fmt.Errorf("make client: %w", err)
	}
	if p.peers, err = newPeerClient(p.api.ClientConfig(selfUser)); err != nil {
		return err
	}
	join.client, join.peers, p.workers.self = p.client, p.peers, p.api.ClientConfig(selfUser)
	p.informers = p.api.Informers(p.client)
	st.nodes = p.informers.Core().V1().Nodes().Lister()
	return nil
}

// listHandlers returns the mesh's own paths of the API.
func (p *peer) listHandlers(join *joinServer, tokens *joinTokens, st *statusServer, log *slog.Logger) []apiserver.Handler {
	links := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { p.linked.ServeHTTP(w, r) }) // made after the API
	return []apiserver.Handler{
		// A joiner has no certificate yet, only a token, which its handler checks.
		{Path: identity.JoinPath, Handler: join, Open: true},
		{Path: identity.WitnessJoinPath, Handler: http.HandlerFunc(join.serveWitnessJoin), Open: true},
		{Path: identity.WitnessPath, Handler: http.HandlerFunc(join.serveWitnessRemoval)},
		{Path: identity.WorkerPath, Handler: p.workers, Open: true}, // its certificate may have expired
		{Path: workerPodsPath, Handler: http.HandlerFunc(p.workers.servePods), Open: true},
		{Path: workerImagesPath + "/", Handler: http.HandlerFunc(p.workers.serveImages), Open: true},
		{Path: workerRelayPath, Handler: http.HandlerFunc(p.serveWorkerRelay), Open: true},
		{Path: clustersetapi.Path, Handler: links},
		{Path: clustersetapi.Path + "/", Handler: links},
		{Path: identity.TokensPath, Handler: tokens},
		{Path: setting.Path, Handler: settingServer{p.store, p.checkVIPIsFree, func() peerClient { return p.peers }}},
		{Path: readmitPath, Handler: readmitServer{join}},
		{Path: statusPath, Handler: st},
		{Path: logsearch.Path, Handler: http.HandlerFunc(p.serveLogs)},
		{Path: loki.Path, Handler: http.HandlerFunc(p.serveLogs)},
		{Path: dashboard.OwnNamespacesPath, Handler: dashboard.OwnNamespaces(p.listRoleBindings)},
		{Path: rotation.Path, Handler: rotationServer{p}},
		{Path: upgrade.Path, Handler: p.programs, Unbounded: true},
		{Path: backupPath, Unbounded: true, Handler: &backupServer{p, log}},
		{Path: PastRevisionPath, Handler: pastRevisionServer{p.store.RevisionBefore}},
		{Path: backup.Path, Handler: p.schedule},
		{Path: backup.KeptPath, Handler: p.schedule},
	}
}

// makeMembership completes what openPort has begun: until the API exists, membership
// authorizes connections by certificate alone.
func (p *peer) makeMembership(ctx context.Context) error {
	p.membership.records, p.membership.client = newPeerInformer(p.peers), p.peers
	p.membership.saveRecords = func(all []*v1alpha1.Peer) error { return errors.Join(p.saveSeeds(all), p.saveLeasePeers(all)) }
	p.membership.readFingerprint = func(id member.ServerID) (string, error) { return lookUpFingerprint(ctx, p.peers, id) }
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
	p.nodeAPI = nodeAPI{serving: serving, authorize: p.authorizeNodeAPI, metrics: p.certs.listMetrics()}
	if err := p.makeEngine(); err != nil {
		return err
	}
	if err := p.makeExchange(); err != nil {
		return err
	}
	p.workers.images = p.exchange.ImportedHandler()
	if err := p.makeIngress(ctx); err != nil {
		return err
	}
	if err := p.makeNode(ctx, p.newKits); err != nil {
		return err
	}
	p.proxyVIP(p.record.VIP) // before the proxy runs, which would remove it from the kernel
	return nil
}

// makeRoles makes scheduler and controllers. They run on the peer that holds the role;
// a peer that declines a role never does, and makes nothing for it.
func (p *peer) makeRoles(ctx context.Context) error {
	declines := p.declinedRoles()
	if !slices.Contains(declines, role.Scheduler) {
		if err := p.makeScheduler(ctx); err != nil {
			return err
		}
	}
	if slices.Contains(declines, role.Controllers) {
		return nil
	}
	return p.makeControllers(ctx)
}

// makeScheduler makes the scheduler. A new holder of the role waits until its informers have
// reached the revision of the assignment: before that it could repeat the last holder's bindings.
func (p *peer) makeScheduler(ctx context.Context) error {
	kits := p.newKits()
	p.schedMetrics = kits.metrics
	kit, err := kits.makeKit(ctx, corev1.EventSource{Component: "default-scheduler"}, "system:kube-scheduler")
	if err != nil {
		return err
	}
	p.sched, err = sched.New(sched.Config{Kit: kit, MinRevision: p.assignedAt, Volumes: true, ConfigMaps: kit.Informers.Core().V1().ConfigMaps().Informer()})
	return err
}

// makeControllers makes the controllers that the flags select, each as a user of its own.
func (p *peer) makeControllers(ctx context.Context) error {
	selection, err := p.selectControllers()
	if err != nil {
		return err
	}
	if err := p.makeCloud(selection); err != nil {
		return err
	}
	options, err := controllers.ParseOptions(p.ControllerFlags)
	if err != nil {
		return err
	}
	groups, err := p.configureNodeGroups(ctx)
	if err != nil {
		return err
	}
	kits := p.newKits()
	p.controlMetrics = kits.metrics
	p.control, err = controllers.New(controllers.Config{
		Selection: selection, Options: options, ClientCA: p.keyring.signingAuthority(identity.Clients), ServingCA: p.keyring.signingAuthority(identity.Serving),
		As: kits.accessByUser(ctx), Log: p.log.With("component", "controllers"), Members: p.pool, Monitor: p.api.MetadataInformer, RootCA: p.keyring.trusted[identity.Serving],
		Losses: losses{p.store}, FencingTime: p.FencingTime, Definitions: p.api.Definitions(), NodeGroups: groups, Spreader: p.importer,
		Serves: p.api.Serves, MinRevision: p.assignedAt, MintToken: p.api.MintToken,
	})
	return err
}

// assignedAt is the revision that a holder's informers must have reached
// before it decides anything under f.
func (p *peer) assignedAt(f role.Fence) uint64 { return uint64(p.store.AssignedAt(f.Role)) }

// newRoleRunner returns what runs work while this peer holds the role.
func (p *peer) newRoleRunner(name role.Name, work func(context.Context, role.Fence, func()) error) *parts.RoleRunner {
	return &parts.RoleRunner{Role: name, Self: p.record.Name, Store: p.store, Work: work, Log: p.log.With("component", "roles")}
}

// addressesByName returns the first address of each peer on record, by name.
func (m *membership) addressesByName() map[member.Name]string {
	out := map[member.Name]string{}
	if m.records == nil {
		return out
	}
	for _, p := range m.listPeers() {
		out[member.Name(p.Name)] = p.Spec.Addresses[0]
	}
	return out
}

// waitForReplica waits until the replica has what the cluster has. That of a peer that
// joins, or has lost its data, is empty at first: no Service, no pod and no peer
// would be the truth for all that read it.
func (p *peer) waitForReplica(ctx context.Context) error {
	for p.replicaWasEmpty && !p.store.Verified() {
		if err := sleep.For(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

// waitForNodes waits for the informers that the daemon itself reads.
func (p *peer) waitForNodes(ctx context.Context) error {
	if !cache.WaitForCacheSync(ctx.Done(), p.informers.Core().V1().Nodes().Informer().HasSynced) {
		return ctx.Err()
	}
	return nil
}
