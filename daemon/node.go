package daemon

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/informers"

	"skein.dev/skein/api/component"
	"skein.dev/skein/clusterset"
	"skein.dev/skein/engine"
	"skein.dev/skein/internal/host/agentdirs"
	"skein.dev/skein/internal/host/cloudinit"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/internal/host/hostaddr"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/mesh/fence"
	"skein.dev/skein/kubelet"
	"skein.dev/skein/kubelet/credentials"
	"skein.dev/skein/localdisk"
	"skein.dev/skein/logs"
	"skein.dev/skein/monitor"
)

// nodeConfig has what a full peer or a worker gives its node.
type nodeConfig struct {
	*clusterAccess

	engine   *engine.Engine
	exchange *engine.Exchange   // of images, with other peers
	router   *clusterset.Router // to linked meshes
	nodeAPI  nodeAPI

	// A worker has none of these.
	ingress     *peerIngress
	peerLogs    logs.RecorderConfig
	apiReady    func(context.Context) error // waits until the API knows what its users may do
	countVoters func() int                  // how many peers vote in the store; nil: no pod is fenced

	// policyInformers has the pods of all nodes, for NetworkPolicies. It is nil where informers has them.
	policyInformers informers.SharedInformerFactory
}

// node makes a machine a node of the cluster: container engine, pod network, service
// proxy, cluster DNS and kubelet. It does not know where the cluster's state is.
type node struct {
	nodeConfig
	*nodeNetwork
	nodeStorage

	kubelet *kubelet.Kubelet
	fencing *fence.Pods
}

// nodeStorage is what a node keeps on its disks.
type nodeStorage struct {
	agentDirs  agentDirs
	logs       nodeLogs
	historyAPI *http.ServeMux    // the paths of the node API below history.Path
	volumes    *localdisk.Driver // nil on a worker, as is provision
	provision  *localdisk.Provisioner
}

// agentDirs are directories of the peer under the names by which storage
// drivers, log shippers and monitoring agents mount them everywhere.
type agentDirs struct {
	kubelet string // pods' volumes, and the sockets of plugins
	logs    string // a directory for each pod
	links   string // a link for each container
}

// nodeAPI says how the kubelet serves its API. It asks for client certificates and does
// not require them: bearer tokens are accepted too, as upstream.
type nodeAPI struct {
	serving   *tls.Config
	authorize func(*http.Request) error
	metrics   []prometheus.Collector // besides the kubelet's and the exchange's
}

// newNode makes all components of a node; none runs yet.
func newNode(ctx context.Context, c nodeConfig) (*node, error) {
	if err := component.IndexPodsByNode(c.informers.Core().V1().Pods().Informer()); err != nil { // for fencing and the standby's names
		return nil, err
	}
	nw, err := newNodeNetwork(ctx, c)
	if err != nil {
		return nil, err
	}
	storage, err := newNodeStorage(ctx, c)
	if err != nil {
		return nil, err
	}
	k, fencing, err := newKubelet(ctx, c, nw, storage)
	if err != nil {
		return nil, err
	}
	return &node{nodeConfig: c, nodeNetwork: nw, nodeStorage: storage, kubelet: k, fencing: fencing}, nil
}

func newNodeStorage(ctx context.Context, c nodeConfig) (s nodeStorage, err error) {
	s.agentDirs.kubelet, s.agentDirs.logs, s.agentDirs.links = agentdirs.Bind(ctx, c.DataDir, c.engine, c.log)
	s.historyAPI = http.NewServeMux()
	s.logs = newNodeLogs(c, s.agentDirs.logs, s.historyAPI)
	if !c.record.Worker { // its provisioner would need rights over the volumes of all
		s.volumes, s.provision, err = newVolumes(ctx, c.clusterAccess, s.agentDirs.kubelet)
	}
	return s, err
}

func newKubelet(ctx context.Context, n nodeConfig, nw *nodeNetwork, s nodeStorage) (*kubelet.Kubelet, *fence.Pods, error) {
	kit, err := n.newKits().makeKit(ctx, n.eventSource("kubelet"), "system:node:"+string(n.record.Name))
	if err != nil {
		return nil, nil, err
	}
	given, err := config.LoadKubeletSettings(ctx, n.Config, n.log)
	if err != nil {
		return nil, nil, err
	}
	fencing := newPodFencing(n, kit)
	c := kubelet.Config{
		AllowStart: fencing.AllowStart, NotReady: nw.podProbe.NotReady, Settings: given, PrepareStaticPod: config.NewStaticPodPreparer(ctx), CredentialProviders: n.loadCredentialProviders(ctx),
		Kit: kit, NodeIPs: n.listNodeAddresses(), CRIEndpoint: n.engine.Endpoint(),
		RootDir: s.agentDirs.kubelet, LogDir: s.agentDirs.logs, LogLinksDir: s.agentDirs.links, KeepLogs: s.logs.keepLogs,
		VitalCgroups: []string{n.CgroupParent + "/daemon", n.CgroupParent + "/guard", n.CgroupParent + "/watchdog"},
		CgroupRoot:   n.CgroupParent, ClusterDNS: n.record.Settings.DNSAddresses(), ClusterDomain: n.ClusterDomain,
		PodCIDRs: n.record.PodCIDRs, Listen: net.JoinHostPort("", strconv.Itoa(n.NodePort)),
		TLS: n.nodeAPI.serving, ImportImages: n.engine.Import,
		Authorize: refuseBrowsers(n.nodeAPI.authorize), Limit: n.clients.Limit, Version: n.version, HostPorts: nw.hostPorts, Isolate: nw.policies.isolatePod, Labels: n.listTopologyLabels(),
		RuntimeHangs: n.replaceEngine, Standalone: n.record.Worker, Metrics: n.nodeAPI.metrics, History: s.historyAPI,
		InCloud: n.Cloud.Name != "" && !n.record.BehindNAT, // no cloud knows its address in the tunnel
	}
	if s.logs.forwardHealth != nil {
		c.Metrics = append(c.Metrics, s.logs.forwardHealth)
	}
	c.ImagePeers, c.TakeImage, c.Metrics = imagePeers{n.exchange}, n.exchange.TakeImported, append(c.Metrics, n.exchange.Metrics())
	if s.provision != nil {
		c.RelieveDisk = func(ctx context.Context) { relieveDisk(ctx, s.provision, n.log) }
	}
	k, err := kubelet.New(c)
	return k, fencing, err
}

// listTopologyLabels returns the labels of the peer's Node that say where and what the machine is.
func (b *base) listTopologyLabels() map[string]string {
	labels := map[string]string{}
	for label, value := range map[string]string{
		corev1.LabelTopologyZone: b.Zone, corev1.LabelTopologyRegion: b.Region,
		corev1.LabelInstanceTypeStable: cloudinit.Read(cloudinit.DataPath).InstanceType,
	} {
		if value != "" {
			labels[label] = value
		}
	}
	if b.record.BehindNAT {
		labels[corev1.LabelNodeExcludeBalancers] = "behind-nat" // no client outside reaches its address
	}
	return labels
}

// listNodeParts returns the parts that make the machine a node of the cluster. recorder may be nil.
func (n *node) listNodeParts(recorder *monitor.Recorder) []Part {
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
	if recorder != nil {
		parts = append(parts, Part{Name: "monitoring", Run: recorder.Run, Restart: true}) // after the parts that it scrapes
	}
	return append(parts, Part{Name: "images", Run: n.exchange.Run}) // other peers ask for ours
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

// proxyVIP has the kernel lead connections to the virtual address to this peer's own API. Each peer
// does, so that none has anything to prepare when it takes the address over.
func (n *node) proxyVIP(vip netip.Addr) {
	n.proxy.SetVIP(vip, netip.AddrPortFrom(hostaddr.FindOfFamily(n.Addresses, vip), uint16(n.Port)))
}

// loadCredentialProviders returns the plugins for the kubelet of a daemon that starts.
// Without them only some pulls fail.
func (b *base) loadCredentialProviders(ctx context.Context) []credentials.Plugin {
	plugins, err := credentials.ReadPlugins(b.CredentialConfig, b.CredentialBinDir)
	if err != nil {
		b.log.ErrorContext(ctx, "cannot load the image credential providers", "err", err)
	}
	return plugins
}
