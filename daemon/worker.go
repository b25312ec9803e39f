package daemon

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/informers"
	coreinformers "k8s.io/client-go/informers/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/sleep"
	"skein.dev/skein/engine"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/heap"
	"skein.dev/skein/internal/host/nodeauth"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/mesh/workers"
	"skein.dev/skein/kubelet"
	"skein.dev/skein/link"
	"skein.dev/skein/link/presence"
	"skein.dev/skein/monitor"
	"skein.dev/skein/network"
)

// worker is one running worker: a node whose components read the cluster's state through a
// full peer, each as an ordinary client of its API.
//
//	components ─ https://127.0.0.1:6443 ─ workers.Forwarder ─ the API of the home
//	pod network, proxy, DNS ─ workers.FullPeers ─ the home's reports: who is where, and lives
//
// It holds one key, its own. What it may do is what its node may, and a little more to read
// (role system:skein-worker).
type worker struct {
	*node

	certs      *workers.Certificates
	peers      *workers.FullPeers
	forwarder  *workers.Forwarder
	isVerified *atomic.Bool // the informers have had all pods of this node that the mesh has

	recorder           *monitor.Recorder // of metrics; nil: they are not recorded
	monitorDefinitions []cache.SharedIndexInformer
}

// runWorker runs the worker that r describes until ctx ends.
func runWorker(ctx context.Context, c Config, r *datadir.Record, version string, log *slog.Logger) error {
	b, err := newBase(c, r, version, log)
	if err != nil {
		return err
	}
	certs, err := workers.LoadCertificates(b.machine, b.listNodeAddresses()[0], log.With("component", "certificates"))
	if err != nil {
		return parts.Fatal(err)
	}
	if err := b.writeIncarnation(certs.Current().Cluster.Incarnation); err != nil {
		return err
	}
	log.InfoContext(ctx, "worker starts", "peer", r.Name, "version", version, "addresses", c.Addresses)
	w, err := openWorker(ctx, b, certs)
	if err != nil {
		return err
	}
	go b.servePulse(ctx, func() { w.peers.Peers() })
	err = parts.Run(ctx, log, w.listParts())
	if errors.Is(err, roster.ErrRemoved) {
		return b.endRemovedPeer(ctx)
	}
	return err
}

// openWorker makes all components; none runs yet.
func openWorker(ctx context.Context, b *base, certs *workers.Certificates) (*worker, error) {
	forwarder, err := workers.OpenForwarder(ctx, b.Port, b.log.With("component", "api"))
	if err != nil {
		return nil, err
	}
	feed, isVerified := &network.Feed{}, new(atomic.Bool)
	peers := workers.NewFullPeers(workers.FullPeersConfig{
		Name: b.record.Name, Known: b.record.Seeds, TLS: certs.AsClient, Feed: feed, Save: func(full []identity.PeerAddress) error { return saveSeeds(b.own, full) },
		Hello: presence.Hello{Boot: rand.Text(), Version: b.version, Authorities: certs.Current().HashAuthorities()},
		Moved: forwarder.CloseExcept, Authorities: certs.CompareAuthorities, Log: b.log.With("component", "membership"),
	})
	clientConfig := func(component string) *rest.Config { return configureWorkerClient(b, certs, component) }
	client, err := kubernetes.NewForConfig(clientConfig("system:node:" + string(b.record.Name)))
	if err != nil {
		return nil, err
	}
	n, err := newWorkerNode(ctx, &clusterAccess{
		base: b, clientConfig: clientConfig, client: client, informers: newWorkerInformers(client, string(b.record.Name)), replicaVerified: isVerified.Load,
		view: peers, feed: feed, uplink: &roster.Uplink{}, clients: link.NewAPIClients(),
	}, certs, peers)
	if err != nil {
		return nil, err
	}
	var recorder *monitor.Recorder
	var definitions []cache.SharedIndexInformer
	if b.History.Monitoring {
		if recorder, definitions, err = newWorkerRecorder(ctx, n); err != nil {
			return nil, err
		}
	}
	return &worker{node: n, certs: certs, peers: peers, forwarder: forwarder, isVerified: isVerified, recorder: recorder, monitorDefinitions: definitions}, nil
}

// newWorkerNode makes what runs pods on a worker.
func newWorkerNode(ctx context.Context, a *clusterAccess, certs *workers.Certificates, peers *workers.FullPeers) (*node, error) {
	policyInformers, err := newPolicyInformers(a)
	if err != nil {
		return nil, err
	}
	api, err := newWorkerNodeAPI(a, certs)
	if err != nil {
		return nil, err
	}
	e, err := config.NewEngine(a.Config, "", a.log.With("component", "engine"))
	if err != nil {
		return nil, err
	}
	exchange, err := engine.NewExchange(engine.ExchangeConfig{
		Engine: e, Prefix: workers.ImagesPath, Peers: peers.ListAnswering, Dial: peers.DialByName, Log: a.log.With("component", "images"),
	})
	if err != nil {
		return nil, err
	}
	router, err := newWorkerRouter(ctx, a, peers)
	if err != nil {
		return nil, err
	}
	return newNode(ctx, nodeConfig{clusterAccess: a, engine: e, exchange: exchange, router: router, nodeAPI: api, policyInformers: policyInformers})
}

// listParts returns all components in start order; they stop in reverse.
func (w *worker) listParts() []Part {
	forward := func(ctx context.Context) error { return w.forwarder.Run(ctx, w.peers.FindHome) }
	renew := func(ctx context.Context) error { return w.certs.Run(ctx, w.peers.SayAuthorities) }
	all := []Part{
		{Name: "api", Run: forward},                                 // first: all others ask the API through it
		{Name: "firewall", Run: w.firewall.keepOpen, Restart: true}, // before all that waits for the full peers
		{Name: "membership", Run: w.peers.Run},                      // which full peer that is; ends the worker when the mesh has removed it
		{Name: "certificates", Run: renew},                          // one that has expired opens nothing but its own renewal
		{Name: "addresses", Run: w.followAddresses},                 // ends the worker when the machine has moved
		{Name: "informers", Run: w.runInformers},                    // all components read from them
		{Name: "verify", Run: w.verifyPods},                         // until then no pod is ended that the informers do not show
		{Name: "guard", Run: w.keepGuard, Restart: true},            // it keeps this daemon, and is kept by it
	}
	all = append(all, w.listNodeParts(w.recorder)...)
	all = append(all,
		Part{Name: "monitors", Run: w.watchMonitorDefinitions},                   // whether their kinds exist
		Part{Name: "router", Run: w.router.Run, Restart: true},                   // packets for linked meshes
		Part{Name: "uplink", Run: w.sayUplink},                                   // for the pod networks of the others
		Part{Name: "ease", Run: heap.KeepSmall(w.log, func() {}), Restart: true}, // after the start: what that took goes back to the system
		Part{Name: "goodbye", Run: w.sayGoodbye},                                 // while the full peers can still hear it
	)
	return w.attachReporters(all)
}

// configureWorkerClient returns the configuration of a client of the API. All act as the worker's node,
// whatever user the component is on a full peer.
func configureWorkerClient(b *base, certs *workers.Certificates, component string) *rest.Config {
	keys := b.machine.Keys()
	return &rest.Config{
		Host: workers.OwnAPI(b.Port), UserAgent: "skein/" + component, QPS: -1, WarningHandler: rest.NoWarnings{},
		// client-go reads the file again when it has changed.
		TLSClientConfig: rest.TLSClientConfig{
			CAData: certs.Current().Authorities[identity.Serving], CertFile: keys.Path(identity.UseWorker), KeyFile: keys.Path(identity.UseWorker),
		},
		ContentConfig: rest.ContentConfig{
			ContentType: "application/vnd.kubernetes.protobuf", AcceptContentTypes: "application/vnd.kubernetes.protobuf,application/json",
		},
	}
}

// newWorkerNodeAPI serves the node API with the worker's certificate, and asks a full peer for its clients' rights.
func newWorkerNodeAPI(a *clusterAccess, certs *workers.Certificates) (nodeAPI, error) {
	authorize, err := nodeauth.Delegate(nodeauth.Config{
		Node: string(a.record.Name), ClientCA: certs.Current().Authorities[identity.Clients], Client: a.client, Known: knowClients(a.clients),
	})
	return nodeAPI{authorize: authorize, serving: &tls.Config{
		MinVersion: tls.VersionTLS12, ClientAuth: tls.RequestClientCert, ClientCAs: certs.NewPool(identity.Clients), GetCertificate: certs.PresentServer,
	}}, err
}

// newWorkerInformers returns the informers of all components. Of pods and config maps they have
// only what the worker may read: its own pods, and the cluster DNS's configuration.
func newWorkerInformers(client kubernetes.Interface, node string) informers.SharedInformerFactory {
	f := kubelet.Informers(client, node)
	f.InformerFor(&corev1.ConfigMap{}, func(c kubernetes.Interface, resync time.Duration) cache.SharedIndexInformer {
		return coreinformers.NewFilteredConfigMapInformer(c, dnsConfigNamespace, resync, cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc},
			func(o *metav1.ListOptions) {
				o.FieldSelector = fields.OneTermEqualSelector(metav1.ObjectNameField, dnsConfigMap).String()
			})
	})
	return f
}

// newPolicyInformers returns the informers for NetworkPolicies. Of the pods of other nodes a
// worker sees labels and addresses.
func newPolicyInformers(a *clusterAccess) (informers.SharedInformerFactory, error) {
	cfg := a.clientConfig("system:skein-policies")
	cfg.Host += identity.WorkerPath
	cfg.ContentConfig = rest.ContentConfig{ContentType: runtime.ContentTypeJSON}
	reduced, err := kubernetes.NewForConfig(cfg)
	if err != nil {
		return nil, fmt.Errorf("make client for the pods of all nodes: %w", err)
	}
	f := informers.NewSharedInformerFactory(a.client, 0)
	f.InformerFor(&corev1.Pod{}, func(_ kubernetes.Interface, resync time.Duration) cache.SharedIndexInformer {
		return coreinformers.NewPodInformer(reduced, metav1.NamespaceAll, resync, cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc})
	})
	return f, nil
}

func (w *worker) runInformers(ctx context.Context) error {
	w.informers.StartWithContext(ctx)
	w.policyInformers.StartWithContext(ctx)
	<-ctx.Done()
	w.informers.Shutdown()
	w.policyInformers.Shutdown()
	return nil
}

// verifyPause is between two looks whether the informers have all pods.
const verifyPause = 500 * time.Millisecond

// verifyPods waits until the informers show each pod that the mesh has bound to this node: the
// full peer that they read from may have been behind. Until then the kubelet ends no pod
// that it does not find there.
func (w *worker) verifyPods(ctx context.Context) error {
	pods := w.informers.Core().V1().Pods()
	known, only := pods.Informer().HasSynced, fields.OneTermEqualSelector("spec.nodeName", string(w.record.Name)).String()
	for !w.isVerified.Load() {
		if all, err := w.client.CoreV1().Pods("").List(ctx, metav1.ListOptions{FieldSelector: only}); err == nil && known() {
			have, err := pods.Lister().List(labels.Everything())
			missing := slices.ContainsFunc(all.Items, func(p corev1.Pod) bool {
				return !slices.ContainsFunc(have, func(h *corev1.Pod) bool { return h.UID == p.UID })
			})
			w.isVerified.Store(err == nil && !missing)
		}
		if sleep.For(ctx, verifyPause) != nil {
			return nil //nolint:nilerr // ctx has ended
		}
	}
	<-ctx.Done()
	return nil
}

// saveSeeds keeps where the full peers are for the next start.
func saveSeeds(own *datadir.Own, full []identity.PeerAddress) error {
	return own.Change(func(r *datadir.Record) bool {
		differs := !slices.Equal(full, r.Seeds)
		r.Seeds = full
		return differs
	})
}

// sayGoodbye tells the full peers that this daemon stops, when ctx ends.
func (w *worker) sayGoodbye(ctx context.Context) error {
	<-ctx.Done()
	w.peers.SayBye()
	return nil
}
