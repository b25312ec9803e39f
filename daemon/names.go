package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"path/filepath"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/apiserver"
	"skein.dev/skein/dnsaddon"
	"skein.dev/skein/guard"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/lib/statefile"
	"skein.dev/skein/link"
)

// While the daemon is away its pods still ask for names. The guard then starts
// a standby on the very sockets of the cluster DNS: the same add-on, over the
// objects that the daemon has left in a file. The file is in the state
// directory, in memory as a rule, and written when names have changed.

// namesFile is in the state directory.
const namesFile = "names.json"

// namesPause is the least time between two writes of the file; one that took
// long is followed by a longer pause.
const namesPause = 5 * time.Second

// names are the objects that the cluster DNS answers from.
type names struct {
	Services   []*corev1.Service            `json:"services"`
	Slices     []*discoveryv1.EndpointSlice `json:"slices"`
	Pods       []*corev1.Pod                `json:"pods"` // this peer's
	ConfigMaps []*corev1.ConfigMap          `json:"configMaps"`
}

// dnsConfigMap may have names and resolvers of the user's own.
const dnsConfigNamespace, dnsConfigMap = "kube-system", "coredns"

// collectNames reads them from the informers, and of each only what matters.
func (n *node) collectNames() (*names, error) {
	var out names
	core := n.informers.Core().V1()
	services, err := core.Services().Lister().List(labels.Everything())
	if err != nil {
		return nil, fmt.Errorf("list services: %w", err)
	}
	for _, s := range services {
		out.Services = append(out.Services, &corev1.Service{ObjectMeta: stripMetadata(&s.ObjectMeta), Spec: s.Spec, Status: corev1.ServiceStatus{LoadBalancer: s.Status.LoadBalancer}})
	}
	slices, err := n.informers.Discovery().V1().EndpointSlices().Lister().List(labels.Everything())
	if err != nil {
		return nil, fmt.Errorf("list endpoint slices: %w", err)
	}
	for _, s := range slices {
		out.Slices = append(out.Slices, &discoveryv1.EndpointSlice{
			ObjectMeta: stripMetadata(&s.ObjectMeta), AddressType: s.AddressType, Endpoints: s.Endpoints, Ports: s.Ports,
		})
	}
	pods, err := component.ListPodsOnNode(core.Pods().Informer(), string(n.record.Name))
	if err != nil {
		return nil, err
	}
	for _, o := range pods {
		out.Pods = append(out.Pods, &corev1.Pod{
			ObjectMeta: stripMetadata(&o.ObjectMeta), Spec: corev1.PodSpec{NodeName: o.Spec.NodeName, HostNetwork: o.Spec.HostNetwork},
			Status: corev1.PodStatus{Phase: o.Status.Phase, PodIPs: o.Status.PodIPs},
		})
	}
	if n.dns != nil {
		for _, c := range n.dns.ConfigMaps() {
			out.ConfigMaps = append(out.ConfigMaps, &corev1.ConfigMap{ObjectMeta: stripMetadata(&c.ObjectMeta), Data: c.Data, BinaryData: c.BinaryData})
		}
	}
	return &out, nil
}

func stripMetadata(m *metav1.ObjectMeta) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: m.Namespace, Name: m.Name, Labels: m.Labels, ResourceVersion: m.ResourceVersion}
}

// keepNames writes the file for the standby whenever names have changed, and a
// last time when ctx ends.
func (n *node) keepNames(ctx context.Context) error {
	changed := make(chan struct{}, 1)
	wake := func(any) {
		select {
		case changed <- struct{}{}:
		default:
		}
	}
	for _, in := range []cache.SharedIndexInformer{
		n.informers.Core().V1().Services().Informer(), n.informers.Discovery().V1().EndpointSlices().Informer(),
	} {
		reg, err := in.AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: wake, UpdateFunc: func(_, o any) { wake(o) }, DeleteFunc: wake})
		if err != nil {
			return fmt.Errorf("follow names: %w", err)
		}
		defer in.RemoveEventHandler(reg) //nolint:errcheck // it is there
		if !cache.WaitForCacheSync(ctx.Done(), reg.HasSynced) {
			return nil // what an earlier run has left is better than nothing
		}
	}
	var reconfigured <-chan struct{}
	if n.dns != nil {
		reconfigured = n.dns.Reconfigured()
	}
	for {
		select {
		case <-ctx.Done():
			return n.writeNames()
		case <-changed:
		case <-reconfigured:
		}
		began := time.Now()
		if err := n.writeNames(); err != nil {
			return err
		}
		if sleep.For(ctx, max(namesPause, 50*time.Since(began))) != nil {
			return n.writeNames()
		}
	}
}

func (n *node) writeNames() error {
	all, err := n.collectNames()
	if err != nil {
		return err
	}
	if err := statefile.Write(filepath.Join(n.StateDir, namesFile), all, statefile.Unsynced); err != nil {
		return fmt.Errorf("write names: %w", err)
	}
	return nil
}

// maxNameClients bounds the TCP connections to the cluster DNS, which any pod may open: the files of
// this process are for the store and the API, too. One more ends the oldest of the address that has most.
const maxNameClients = 1024

// newDNS makes the cluster DNS.
func newDNS(ctx context.Context, a *clusterAccess) (*dnsaddon.DNS, error) {
	kit, err := a.newKits().makeKit(ctx, a.eventSource("dns"), "system:skein-dns")
	if err != nil {
		return nil, err
	}
	return dnsaddon.New(dnsaddon.Config{
		Kit: kit, Domain: a.ClusterDomain, Addresses: a.record.Settings.DNSAddresses(), View: a.view, Metrics: fmt.Sprintf(":%d", apiserver.DNSMetricsPort),
		PodRanges: a.ClusterCIDRs, Outside: dnsaddon.Outside{Clients: a.DNSClients, Addresses: a.Addresses},
		Given: a.sockets, Relieve: a.relieveStandby, Limit: link.NewClients(maxNameClients, maxNameClients).Limit, LimitMetrics: a.clients.Limit,
	})
}

// runDNS runs the cluster DNS. The guard is told when it answers and, however it ends,
// when it no longer does: the standby then takes over at once, though the rest of the
// daemon may take long to end.
func (n *node) runDNS(ctx context.Context) error {
	defer func() { _ = n.tellGuard(ctx, guard.StandIn) }() // one that does not hear has the process' end to see
	return n.dns.Run(ctx)
}

// relieveStandby sends the standby away for as long as the daemon answers.
func (b *base) relieveStandby(ctx context.Context) {
	repeatWish(ctx, func() error { return b.tellGuard(ctx, guard.StandBack) })
}

// A wish is repeated after so long, sooner when it was not heard.
const (
	wishAgain   = 10 * time.Second
	wishUnheard = time.Second
)

// repeatWish says a wish until ctx ends. Once is not enough: the guard may be
// away just then, and one that starts anew has forgotten it.
func repeatWish(ctx context.Context, say func() error) {
	for {
		wait := wishAgain
		if say() != nil {
			wait = wishUnheard
		}
		if sleep.For(ctx, wait) != nil {
			return
		}
	}
}

// tellGuard also does so when ctx has ended, and waits for the answer: of two
// wishes the guard must not hear the second one first.
func (b *base) tellGuard(ctx context.Context, act guard.Act) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	_, err := guard.Ask(ctx, b.StateDir, act)
	if err != nil && !errors.Is(err, guard.ErrNotRunning) {
		b.log.WarnContext(ctx, "cannot reach the guard", "act", act, "err", err)
	}
	return err
}

// AnswerNames answers on the sockets of the cluster DNS in place of the daemon
// whose data is in dataDir, until ctx ends. It returns nil at once if there are
// no sockets, or no names: then the cluster DNS has not run here yet.
func AnswerNames(ctx context.Context, dataDir string, w io.Writer) error {
	c, err := LoadConfig(dataDir)
	if err != nil {
		return err
	}
	log, err := parts.NewLogger(w, c.LogLevel)
	if err != nil {
		return err
	}
	r, err := datadir.LoadRecord(c.DataDir)
	if err != nil {
		return err
	}
	given, err := guard.InheritedSockets()
	if err != nil || len(given) == 0 {
		return err
	}
	var n names
	err = statefile.Read(filepath.Join(c.StateDir, namesFile), &n)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read names: %w", err)
	}
	log.InfoContext(ctx, "standby serves DNS while the daemon is down", "services", len(n.Services))
	return n.serveDNS(ctx, dnsaddon.Config{
		Kit:    component.Kit{Peer: r.Name, Log: log.With("component", "standby")},
		Domain: r.Settings.ClusterDomain, Addresses: r.Settings.DNSAddresses(), PodRanges: r.Settings.ClusterCIDRs, Given: given,
	})
}

// serveDNS runs the cluster DNS over n until ctx ends.
func (n *names) serveDNS(ctx context.Context, c dnsaddon.Config) error {
	all := n.newInformers()
	c.Kit.Informers, c.Relieve = all, func(context.Context) {}
	d, err := dnsaddon.New(c)
	if err != nil {
		return err
	}
	all.StartWithContext(ctx)
	defer all.Shutdown()
	return d.Run(ctx)
}

// newInformers returns informers that have the objects of n and never change.
func (n *names) newInformers() informers.SharedInformerFactory {
	all := informers.NewSharedInformerFactory(nil, 0)
	addStaticInformer(all, &corev1.Service{}, &corev1.ServiceList{Items: derefAll(n.Services)})
	addStaticInformer(all, &discoveryv1.EndpointSlice{}, &discoveryv1.EndpointSliceList{Items: derefAll(n.Slices)})
	addStaticInformer(all, &corev1.Pod{}, &corev1.PodList{Items: derefAll(n.Pods)})
	addStaticInformer(all, &corev1.ConfigMap{}, &corev1.ConfigMapList{Items: derefAll(n.ConfigMaps)})
	addStaticInformer(all, &corev1.Node{}, &corev1.NodeList{})
	return all
}

func derefAll[T any](in []*T) []T {
	out := make([]T, 0, len(in))
	for _, v := range in {
		out = append(out, *v)
	}
	return out
}

func addStaticInformer(all informers.SharedInformerFactory, kind, list runtime.Object) {
	all.InformerFor(kind, func(kubernetes.Interface, time.Duration) cache.SharedIndexInformer {
		lw := &cache.ListWatch{
			ListWithContextFunc:  func(context.Context, metav1.ListOptions) (runtime.Object, error) { return list, nil },
			WatchFuncWithContext: func(context.Context, metav1.ListOptions) (watch.Interface, error) { return watch.NewFake(), nil },
		}
		return cache.NewSharedIndexInformer(listOnly{lw}, kind, 0, cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc})
	})
}

// listOnly is a source that cannot begin a watch with what there is.
type listOnly struct{ *cache.ListWatch }

// IsWatchListSemanticsUnSupported tells client-go's reflectors to list and then watch.
func (listOnly) IsWatchListSemanticsUnSupported() bool { return true }

// dnsSockets lists the sockets of the cluster DNS, which the guard keeps open: eight
// for UDP on each address, among which the kernel distributes the clients.
func dnsSockets(s datadir.Settings) []guard.Socket {
	const each = 8
	var out []guard.Socket
	for _, a := range s.DNSAddresses() {
		at := net.JoinHostPort(a.String(), "53")
		for range each {
			out = append(out, guard.Socket{Network: "udp", Address: at, BesideWildcard: true})
		}
		out = append(out, guard.Socket{Network: "tcp", Address: at, BesideWildcard: true})
	}
	return out
}
