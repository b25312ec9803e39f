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

	"skein.dev/skein/api/metrics"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/engine"
	"skein.dev/skein/guard"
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
	node

	certs      *workers.Certificates
	peers      *workers.FullPeers
	forwarder  *workers.Forwarder
	isVerified atomic.Bool // the informers have had all pods of this node that the mesh has

	monitorDefinitions []cache.SharedIndexInformer
}

// runWorker runs the worker that r describes until ctx ends.
func runWorker(ctx context.Context, c Config, r *datadir.Record, version string, log *slog.Logger) error {
	config.AdoptSettings(&c, r.Settings)
	w := &worker{node: node{
		Config: c, record: r, own: datadir.NewOwn(c.DataDir, r), version: version, log: log, troubles: newTroubles(), failures: parts.NewFailures(c.StateDir),
	}}
	var err error
	if w.certs, err = workers.LoadCertificates(config.DescribeMachine(c), w.listNodeAddresses()[0], log.With("component", "certificates")); err != nil {
		return parts.Fatal(err)
	}
	if err := w.writeIncarnation(w.certs.Current().Cluster.Incarnation); err != nil {
		return err
	}
	if w.sockets, err = guard.InheritedSockets(); err != nil {
		return err
	}
	log.InfoContext(ctx, "worker starts", "peer", r.Name, "version", version, "addresses", c.Addresses)
	if err := w.makeParts(ctx); err != nil {
		return err
	}
	go w.servePulse(ctx)
	err = parts.Run(ctx, log, w.listParts())
	if errors.Is(err, roster.ErrRemoved) {
		return w.endRemovedPeer(ctx)
	}
	return err
}

// makeParts makes all components; none runs yet.
func (w *worker) makeParts(ctx context.Context) error {
	var err error
	if w.forwarder, err = workers.OpenForwarder(ctx, w.Port, w.log.With("component", "api")); err != nil {
		return err
	}
	w.clients, w.feed = link.NewAPIClients(), &network.Feed{}
	w.peers = workers.NewFullPeers(workers.FullPeersConfig{
		Name: w.record.Name, Known: w.record.Seeds, TLS: w.certs.AsClient, Feed: w.feed, Save: w.saveSeeds,
		Hello: presence.Hello{Boot: rand.Text(), Version: w.version, Authorities: w.certs.Current().HashAuthorities()},
		Moved: w.forwarder.CloseExcept, Authorities: w.certs.CompareAuthorities, Log: w.log.With("component", "membership"),
	})
	w.view, w.replicaVerified = w.peers, w.isVerified.Load
	if w.client, err = kubernetes.NewForConfig(w.clientConfig("system:node:" + string(w.record.Name))); err != nil {
		return err
	}
	w.informers = w.newInformers()
	if w.policyInformers, err = w.newPolicyInformers(); err != nil {
		return err
	}
	if w.nodeAPI, err = w.newNodeAPI(); err != nil {
		return err
	}
	if err := w.makeEngine(); err != nil {
		return err
	}
	w.exchange, err = engine.NewExchange(engine.ExchangeConfig{
		Engine: w.engine, Prefix: workers.ImagesPath, Peers: w.peers.ListAnswering, Dial: w.peers.DialByName, Log: w.log.With("component", "images"),
	})
	if err != nil {
		return err
	}
	if err := w.makeNode(ctx, w.newKits); err != nil {
		return err
	}
	if err := w.makeRouter(ctx); err != nil {
		return err
	}
	return w.makeMonitor(ctx)
}

// listParts returns all components in start order; they stop in reverse.
func (w *worker) listParts() []Part {
	forward := func(ctx context.Context) error { return w.forwarder.Run(ctx, w.peers.FindHome) }
	renew := func(ctx context.Context) error { return w.certs.Run(ctx, w.peers.SayAuthorities) }
	all := []Part{
		{Name: "api", Run: forward},                            // first: all others ask the API through it
		{Name: "firewall", Run: w.firewall.run, Restart: true}, // before all that waits for the full peers
		{Name: "membership", Run: w.peers.Run},                 // which full peer that is; ends the worker when the mesh has removed it
		{Name: "certificates", Run: renew},                     // one that has expired opens nothing but its own renewal
		{Name: "addresses", Run: w.followAddresses},            // ends the worker when the machine has moved
		{Name: "informers", Run: w.runInformers},               // all components read from them
		{Name: "verify", Run: w.verifyPods},                    // until then no pod is ended that the informers do not show
		{Name: "guard", Run: w.keepGuard, Restart: true},       // it keeps this daemon, and is kept by it
	}
	all = append(all, w.nodeParts()...)
	all = append(all,
		Part{Name: "monitors", Run: w.watchMonitorDefinitions},                   // whether their kinds exist
		Part{Name: "router", Run: w.router.Run, Restart: true},                   // packets for linked meshes
		Part{Name: "uplink", Run: w.sayUplink},                                   // for the pod networks of the others
		Part{Name: "ease", Run: heap.KeepSmall(w.log, func() {}), Restart: true}, // after the start: what that took goes back to the system
		Part{Name: "goodbye", Run: w.sayGoodbye},                                 // while the full peers can still hear it
	)
	for i := range all {
		all[i].Report, all[i].Note = w.troubles.reporterFor(all[i].Name), w.failures.ReporterFor(all[i].Name)
	}
	return all
}

// clientConfig returns the configuration of a client of the API. All act as the worker's node,
// whatever user the component is on a full peer.
func (w *worker) clientConfig(component string) *rest.Config {
	keys := config.DescribeMachine(w.Config).Keys()
	return &rest.Config{
		Host: workers.OwnAPI(w.Port), UserAgent: "skein/" + component, QPS: -1, WarningHandler: rest.NoWarnings{},
		// client-go reads the file again when it has changed.
		TLSClientConfig: rest.TLSClientConfig{
			CAData: w.certs.Current().Authorities[identity.Serving], CertFile: keys.Path(identity.UseWorker), KeyFile: keys.Path(identity.UseWorker),
		},
		ContentConfig: rest.ContentConfig{
			ContentType: "application/vnd.kubernetes.protobuf", AcceptContentTypes: "application/vnd.kubernetes.protobuf,application/json",
		},
	}
}

// newNodeAPI serves the node API with the worker's certificate, and asks a full peer for its clients' rights.
func (w *worker) newNodeAPI() (nodeAPI, error) {
	authorize, err := nodeauth.Delegate(nodeauth.Config{
		Node: string(w.record.Name), ClientCA: w.certs.Current().Authorities[identity.Clients], Client: w.client, Known: w.knowClient,
	})
	return nodeAPI{authorize: authorize, serving: &tls.Config{
		MinVersion: tls.VersionTLS12, ClientAuth: tls.RequestClientCert, ClientCAs: w.certs.NewPool(identity.Clients), GetCertificate: w.certs.PresentServer,
	}}, err
}

// newKits returns the maker of a component's clients.
func (w *worker) newKits() *kits {
	return &kits{
		peer: w.record.Name, config: w.clientConfig,
		informers: w.informers, replicaVerified: w.replicaVerified, metrics: metrics.New(w.version), log: w.log,
	}
}

// newInformers returns the informers of all components. Of pods and config maps they have
// only what the worker may read: its own pods, and the cluster DNS's configuration.
func (w *worker) newInformers() informers.SharedInformerFactory {
	f := kubelet.Informers(w.client, string(w.record.Name))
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
func (w *worker) newPolicyInformers() (informers.SharedInformerFactory, error) {
	cfg := w.clientConfig("system:skein-policies")
	cfg.Host += identity.WorkerPath
	cfg.ContentConfig = rest.ContentConfig{ContentType: runtime.ContentTypeJSON}
	reduced, err := kubernetes.NewForConfig(cfg)
	if err != nil {
		return nil, fmt.Errorf("make client for the pods of all nodes: %w", err)
	}
	f := informers.NewSharedInformerFactory(w.client, 0)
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
func (w *worker) saveSeeds(full []identity.PeerAddress) error {
	return w.own.Change(func(r *datadir.Record) bool {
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

// servePulse answers the guard's liveness checks: a daemon in a deadlock does not answer.
func (w *worker) servePulse(ctx context.Context) {
	if err := guard.ServePulse(ctx, w.StateDir, func() { w.peers.Peers() }); err != nil {
		w.log.WarnContext(ctx, "the guard cannot ask whether this daemon lives", "err", err)
	}
}
