package daemon

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strconv"
	"sync"
	"time"

	snapshots "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned"
	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/member"
	"skein.dev/skein/apiserver"
	"skein.dev/skein/clusterset"
	"skein.dev/skein/dnsaddon"
	"skein.dev/skein/engine"
	"skein.dev/skein/ingress"
	"skein.dev/skein/internal/host/agentdirs"
	"skein.dev/skein/internal/host/cloudinit"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/hostaddr"
	"skein.dev/skein/internal/host/ingressproc"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/host/podprobe"
	"skein.dev/skein/internal/mesh/fence"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/kubelet"
	"skein.dev/skein/kubelet/credentials"
	"skein.dev/skein/link"
	"skein.dev/skein/localdisk"
	"skein.dev/skein/monitor"
	"skein.dev/skein/network"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/userspace"
	"skein.dev/skein/policy"
	"skein.dev/skein/proxy"
)

// node makes a machine a node of the cluster: container engine, pod network, service
// proxy, cluster DNS and kubelet. It does not know where the cluster's state is: its
// components read it through the kits that makeNode is given.
type node struct {
	Config
	record   *datadir.Record // identity and cluster-wide settings, as they were at the start
	own      *datadir.Own    // the record as it is now, with the last known peers
	version  string
	log      *slog.Logger
	troubles *troubles       // parts that keep failing, as conditions of the Node
	failures *parts.Failures // parts that fail now, for `skein start`
	sockets  []*os.File      // of the cluster DNS, from the guard; may be none

	clients         *link.Clients                   // counts connections over all ports of the API and the node API
	feed            *network.Feed                   // the peers' addresses and pod ranges, for the pod network
	client          kubernetes.Interface            // the daemon's own
	informers       informers.SharedInformerFactory // shared by all components
	policyInformers informers.SharedInformerFactory // those of the NetworkPolicies, which go by the pods of all nodes; nil: informers
	view            member.View                     // the health of all peers
	replicaVerified func() bool                     // what the informers show is known to be current
	apiReady        func(context.Context) error     // waits until the API knows what its users may do
	countVoters     func() int                      // how many peers vote in the store; nil: not known here, and no pod is fenced
	nodeAPI         nodeAPI

	engine   *engine.Engine
	exchange *engine.Exchange // of images, with other peers; nil: there is none
	network  *network.Network
	uplink   roster.Uplink
	firewall *hostFirewall
	router   *clusterset.Router // to linked meshes
	proxy    *proxy.Proxy
	policies *policy.Enforcer
	podProbe *podprobe.Probe
	ingress  *ingress.Server // nil: not on this machine
	// ingressMetrics are there before it is: the API server shows them.
	ingressMetrics *ingress.Metrics
	dns            *dnsaddon.DNS
	agentDirs      agentDirs
	volumes        *localdisk.Driver
	provision      *localdisk.Provisioner
	kubelet        *kubelet.Kubelet
	hostPorts      lb.Feed // from kubelet to proxy
	fencing        *fence.Pods
	recorder       *monitor.Recorder // of metrics; nil: they are not recorded
	logs           nodeLogs
	historyAPI     http.ServeMux // the paths of the node API below history.Path

	datapath   network.Datapath
	forwarder  *userspace.Forwarder // nil: the kernel forwards services
	unenforced *policy.Unenforced   // nil: policies hold
}

// nodeAPI says how the kubelet serves its API. It asks for client certificates and does
// not require them: bearer tokens are accepted too, as upstream.
type nodeAPI struct {
	serving   *tls.Config
	authorize func(*http.Request) error
	metrics   []prometheus.Collector // besides the kubelet's and the exchange's
}

// eventSource returns the source of events that a component of this machine reports.
func (n *node) eventSource(part string) corev1.EventSource {
	return corev1.EventSource{Component: part, Host: string(n.record.Name)}
}

func (n *node) makeEngine() (err error) {
	n.engine, err = config.NewEngine(n.Config, "", n.log.With("component", "engine"))
	return err
}

// makeNode makes all components of the node but the engine, which must be there. Each gets
// its access to the cluster from kits of its own.
func (n *node) makeNode(ctx context.Context, newKits func() *kits) error {
	dnsAddrs := n.record.Settings.DNSAddresses()
	err := component.IndexPodsByNode(n.informers.Core().V1().Pods().Informer()) // for fencing and the standby's names
	if err != nil {
		return err
	}
	if n.datapath, err = network.ChooseDatapath(n.ProxyMode); err != nil {
		return err
	}
	if err := n.makeNetwork(); err != nil {
		return err
	}
	kit, err := newKits().makeKit(ctx, n.eventSource("proxy"), "system:kube-proxy")
	if err != nil {
		return err
	}
	backend, err := n.makeProxyBackend(dnsAddrs)
	if err != nil {
		return err
	}
	if n.proxy, err = proxy.New(proxy.Config{
		Kit: kit, Backend: backend, Mode: string(n.datapath.Proxy), View: n.view, Own: dnsAddrs, Reserved: config.ListReserved(n.Config), Ports: &n.hostPorts, Listeners: n.listForeignListeners,
		LinkedRanges: func() ([]netip.Prefix, <-chan struct{}) { return n.router.WatchRanges() }, // a worker makes its router later
		Listen:       n.listenForStrangers, Metrics: func(ctx context.Context) (net.Listener, error) { return n.listenForStrangers(ctx, proxy.MetricsPort) },
	}); err != nil {
		return err
	}
	if err := n.makePolicies(ctx, newKits); err != nil {
		return err
	}
	if kit, err = newKits().makeKit(ctx, n.eventSource("dns"), "system:skein-dns"); err != nil {
		return err
	}
	if n.dns, err = dnsaddon.New(dnsaddon.Config{
		Kit: kit, Domain: n.ClusterDomain, Addresses: dnsAddrs, View: n.view, Metrics: fmt.Sprintf(":%d", apiserver.DNSMetricsPort),
		PodRanges: n.ClusterCIDRs, Outside: dnsaddon.Outside{Clients: n.DNSClients, Addresses: n.Addresses},
		Given: n.sockets, Relieve: n.relieveStandby, Limit: link.NewClients(maxNameClients, maxNameClients).Limit, LimitMetrics: n.clients.Limit,
	}); err != nil {
		return err
	}
	if n.podProbe, err = newPodProbe(n); err != nil {
		return err
	}
	n.agentDirs.kubelet, n.agentDirs.logs, n.agentDirs.links = agentdirs.Bind(ctx, n.DataDir, n.engine, n.log)
	n.makeLogRecorder()
	if !n.record.Worker { // its provisioner would need rights over the volumes of all
		if err := n.makeVolumes(ctx, newKits()); err != nil {
			return err
		}
	}
	return n.makeKubelet(ctx, newKits())
}

// maxNameClients bounds the TCP connections to the cluster DNS, which any pod may open: the files of
// this process are for the store and the API, too. One more ends the oldest of the address that has most.
const maxNameClients = 1024

// makeVolumes makes the storage driver of the machine's own disk.
func (n *node) makeVolumes(ctx context.Context, kits *kits) error {
	const user = "system:skein-volumes"
	kit, err := kits.makeKit(ctx, n.eventSource("volumes"), user)
	if err != nil {
		return err
	}
	cfg := kits.config(user)
	cfg.ContentType, cfg.AcceptContentTypes = runtime.ContentTypeJSON, "" // as custom resources are served
	all, err := snapshots.NewForConfig(cfg)
	if err != nil {
		return fmt.Errorf("make client for snapshots: %w", err)
	}
	n.volumes, err = localdisk.New(localdisk.Config{
		NodeID: string(n.record.Name), Dir: config.FindVolumesDir(n.Config), VolumeGroup: n.VolumeGroup, KubeletDir: n.agentDirs.kubelet,
		KeepFree: func(capacity int64) int64 { return config.ReserveDiskBesideVolumes(n.Config, capacity) }, Version: n.version, Log: kit.Log,
	})
	if err != nil {
		return err
	}
	n.provision, err = localdisk.NewProvisioner(kit, all, n.volumes)
	return err
}

func (n *node) makeKubelet(ctx context.Context, kits *kits) error {
	kit, err := kits.makeKit(ctx, n.eventSource("kubelet"), "system:node:"+string(n.record.Name))
	if err != nil {
		return err
	}
	given, err := config.LoadKubeletSettings(ctx, n.Config, n.log)
	if err != nil {
		return err
	}
	n.fencing = n.makePodFencing(kit)
	c := kubelet.Config{
		AllowStart: n.fencing.AllowStart, NotReady: n.podProbe.NotReady, Settings: given, PrepareStaticPod: config.NewStaticPodPreparer(ctx), CredentialProviders: n.loadCredentialProviders(ctx),
		Kit: kit, NodeIPs: n.listNodeAddresses(), CRIEndpoint: n.engine.Endpoint(),
		RootDir: n.agentDirs.kubelet, LogDir: n.agentDirs.logs, LogLinksDir: n.agentDirs.links, KeepLogs: n.keepLogs,
		VitalCgroups: []string{n.CgroupParent + "/daemon", n.CgroupParent + "/guard", n.CgroupParent + "/watchdog"},
		CgroupRoot:   n.CgroupParent, ClusterDNS: n.record.Settings.DNSAddresses(), ClusterDomain: n.ClusterDomain,
		PodCIDRs: n.record.PodCIDRs, Listen: net.JoinHostPort("", strconv.Itoa(n.NodePort)),
		TLS: n.nodeAPI.serving, ImportImages: n.engine.Import,
		Authorize: refuseBrowsers(n.nodeAPI.authorize), Limit: n.clients.Limit, Version: n.version, HostPorts: &n.hostPorts, Isolate: n.isolatePod, Labels: n.topologyLabels(),
		RuntimeHangs: n.replaceEngine, Standalone: n.record.Worker, Metrics: n.nodeAPI.metrics, History: &n.historyAPI,
		InCloud: n.Cloud.Name != "" && !n.record.BehindNAT, // no cloud knows its address in the tunnel
	}
	if n.exchange != nil {
		c.ImagePeers, c.TakeImage, c.Metrics = imagePeers{n.exchange}, n.exchange.TakeImported, append(c.Metrics, n.exchange.Metrics())
	}
	if n.provision != nil {
		c.RelieveDisk = func(ctx context.Context) { relieveDisk(ctx, n.provision, n.log) }
	}
	n.kubelet, err = kubelet.New(c)
	return err
}

// topologyLabels returns the labels of the peer's Node that say where and what the machine is.
func (n *node) topologyLabels() map[string]string {
	labels := map[string]string{}
	for label, value := range map[string]string{
		corev1.LabelTopologyZone: n.Zone, corev1.LabelTopologyRegion: n.Region,
		corev1.LabelInstanceTypeStable: cloudinit.Read(cloudinit.DataPath).InstanceType,
	} {
		if value != "" {
			labels[label] = value
		}
	}
	if n.record.BehindNAT {
		labels[corev1.LabelNodeExcludeBalancers] = "behind-nat" // no client outside reaches its address
	}
	return labels
}

// nodeParts returns the parts that make the machine a node of the cluster.
func (n *node) nodeParts() []Part {
	parts := []Part{
		{Name: "troubles", Run: n.showTroubles},                 // on the Node: parts that fail
		{Name: "network", Run: n.network.Run, Restart: true},    // before pods: their addresses and routes
		{Name: "proxy", Run: n.runProxy, Restart: true},         // before pods: they ask services at once
		{Name: "policies", Run: n.policies.Run, Restart: true},  // before pods: none starts without its rules
		{Name: "names", Run: n.keepNames, Restart: true},        // for the standby, which answers while the daemon is away
		{Name: "dns", Run: n.runDNS, Restart: true},             // pods ask it at once, too
		{Name: "pod-probe", Run: n.podProbe.Run, Restart: true}, // after all that it asks, and it stops before them
	}
	parts = append(parts, Part{Name: "files", Restart: true, Run: func(ctx context.Context) error { // on the Node: files that are not used
		return config.WatchFiles(ctx, n.Config, n.logs.forwardHealth, n.troubles.reporterFor(unusedFiles))
	}})
	if n.engine.Embedded() {
		parts = append(parts, Part{Name: "handlers", Run: n.followDropIns, Restart: true}) // of RuntimeClasses
	}
	if n.volumes != nil {
		parts = append(parts,
			Part{Name: "volumes", Run: n.runVolumes, Restart: true},         // before pods: the kubelet registers the driver
			Part{Name: "provisioner", Run: n.runProvisioner, Restart: true}, // makes volumes for claims
			orphansPart(n), // on the Node: volumes that no object names
		)
	}
	if n.logs.recorder != nil {
		parts = append(parts, Part{Name: "logs", Run: n.logs.recorder.Run, Restart: true}) // before pods: the kubelet waits for it before it removes logs
	}
	parts = append(parts,
		Part{Name: "kubelet", Run: n.runKubelet, Restart: true},  // pods
		Part{Name: "fencing", Run: n.fencing.Run, Restart: true}, // of those that must not run twice
		setAsidePart(n),                 // on the Node: earlier stores and keys, until they are deleted
		haltPart(n.StateDir, n.kubelet), // stops the pods when the machine shuts down
	)
	if n.recorder != nil {
		parts = append(parts, Part{Name: "monitoring", Run: n.recorder.Run, Restart: true}) // after the parts that it scrapes
	}
	if n.exchange != nil {
		parts = append(parts, Part{Name: "images", Run: n.exchange.Run}) // other peers ask for ours
	}
	return parts
}

// runProvisioner makes volumes once the API knows what its user may do.
func (n *node) runProvisioner(ctx context.Context) error {
	if n.apiReady(ctx) != nil {
		return nil //nolint:nilerr // ctx has ended
	}
	parts.Retry(ctx, n.log, "create the storage class of local volumes", n.provision.EnsureClass) // without a quorum it waits
	return n.provision.Run(ctx)
}

// engineWithin limits the wait of the kubelet for the engine, which starts with the peer.
const engineWithin = 30 * time.Second

// runKubelet runs pods once the engine can.
func (n *node) runKubelet(ctx context.Context) error {
	return runAfter(ctx, engineWithin, n.engine.Ready, n.kubelet.Run)
}

// runAfter calls run when ready has returned nil, or has taken too long: then run has to
// do with what there is. The kubelet says on its Node that it can start no pods.
func runAfter(ctx context.Context, within time.Duration, ready, run func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	var waiting sync.WaitGroup
	defer waiting.Wait()
	defer cancel()
	result := make(chan error, 1)
	waiting.Go(func() { result <- ready(ctx) })
	select {
	case err := <-result:
		if err != nil {
			return err
		}
	case <-time.After(within):
	}
	return run(ctx)
}

// listSeedAddresses returns the addresses at which the other peers were last dialed.
func (n *node) listSeedAddresses() []netip.Addr { return hostaddr.OfPeers(n.own.Read().Seeds) }

// followAddresses ends the daemon when the machine has moved. Addresses that a flag has set only change with it.
func (n *node) followAddresses(ctx context.Context) error {
	if !config.DescribeMachine(n.Config).FoundAddresses {
		<-ctx.Done()
		return nil
	}
	return hostaddr.Follow(ctx, hostaddr.Config{Own: n.Addresses, Pods: n.ClusterCIDRs, Others: n.listSeedAddresses, Log: n.log})
}

// prepareDataPlanes returns the function that runs the ingress's data plane in a process of its own.
func (n *node) prepareDataPlanes(ctx context.Context) func(context.Context, *os.File) error {
	return ingressproc.Prepare(ctx, ingressproc.Config{Cgroup: n.CgroupParent + "/ingress", LogLevel: n.LogLevel, Log: n.log})
}

// agentDirs are directories of the peer under the names by which storage
// drivers, log shippers and monitoring agents mount them everywhere.
type agentDirs struct {
	kubelet string // pods' volumes, and the sockets of plugins
	logs    string // a directory for each pod
	links   string // a link for each container
}

// proxyVIP has the kernel lead connections to the virtual address to this peer's own API. Each peer
// does, so that none has anything to prepare when it takes the address over.
func (n *node) proxyVIP(vip netip.Addr) {
	if n.proxy != nil {
		n.proxy.SetVIP(vip, netip.AddrPortFrom(hostaddr.FindOfFamily(n.Addresses, vip), uint16(n.Port)))
	}
}

// listNodeAddresses returns the addresses of this machine's Node.
func (n *node) listNodeAddresses() []netip.Addr {
	if n.record.BehindNAT {
		return []netip.Addr{network.AddressBehindNAT(n.record.PodCIDRs)}
	}
	return n.Addresses
}

// loadCredentialProviders returns the plugins for the kubelet of a daemon that starts.
// Without them only some pulls fail.
func (n *node) loadCredentialProviders(ctx context.Context) []credentials.Plugin {
	plugins, err := credentials.ReadPlugins(n.CredentialConfig, n.CredentialBinDir)
	if err != nil {
		n.log.ErrorContext(ctx, "no credential provider is asked for logins to registries", "err", err)
	}
	return plugins
}
