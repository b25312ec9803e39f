package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/scheme"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	events "k8s.io/client-go/tools/record" // record is what a peer keeps of itself

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/metrics"
	"skein.dev/skein/controllers"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/link"
	"skein.dev/skein/network"
)

// kits makes a component's access to the cluster.
type kits struct {
	peer            member.Name
	config          func(user string) *rest.Config
	informers       informers.SharedInformerFactory
	replicaVerified func() bool
	metrics         *metrics.Common // of the component, or of all controllers
	log             *slog.Logger
}

// newClient returns a client that acts as user.
func (k *kits) newClient(user string) (*rest.Config, *kubernetes.Clientset, error) {
	cfg := k.config(user)
	cfg.Wrap(k.metrics.CountRequests)
	cfg.WarningHandlerWithContext = rest.NoWarnings{} // they are meant for people
	client, err := kubernetes.NewForConfig(cfg)
	if err != nil {
		return nil, nil, fmt.Errorf("make client of %s: %w", user, err)
	}
	return cfg, client, nil
}

// makeKit returns the kit of a component, which acts as user. Its events are sent
// until ctx ends, from source: what belongs to the machine names it as host.
func (k *kits) makeKit(ctx context.Context, source corev1.EventSource, user string) (component.Kit, error) {
	_, client, err := k.newClient(user)
	if err != nil {
		return component.Kit{}, err
	}
	return k.assembleKit(source, client, recordTo(ctx, sinkOf(client))), nil
}

func (k *kits) assembleKit(source corev1.EventSource, client kubernetes.Interface, broadcaster events.EventBroadcaster) component.Kit {
	return component.Kit{
		Peer: k.peer, Client: client, Informers: k.informers,
		Recorder: events.NewEventRecorderAdapter(broadcaster.NewRecorder(scheme.Scheme, source)),
		Log:      k.log.With("component", source.Component), ReplicaVerified: k.replicaVerified, Metrics: k.metrics,
	}
}

// recordTo sends events to sink until ctx ends. Events are core/v1 ones, as
// those of upstream's kubelet and controllers: one that repeats is counted at
// once, which events.k8s.io leaves for up to half an hour, and what floods about
// one object is thinned out.
func recordTo(ctx context.Context, sink events.EventSink) events.EventBroadcaster {
	b := events.NewBroadcaster(events.WithContext(ctx))
	b.StartRecordingToSink(sink)
	return b
}

// accessByUser returns a function that makes the clients of a controller's own user.
// Events of all go through one broadcaster, for each holds room for thousands.
func (k *kits) accessByUser(ctx context.Context) func(user string) (controllers.Access, error) {
	sinks := reporters{}
	broadcaster := recordTo(ctx, sinks)
	return func(user string) (controllers.Access, error) {
		cfg, client, err := k.newClient(user)
		if err != nil {
			return controllers.Access{}, err
		}
		md, err := metadata.NewForConfig(cfg)
		if err != nil {
			return controllers.Access{}, fmt.Errorf("make metadata client of %s: %w", user, err)
		}
		name := user[strings.LastIndex(user, ":")+1:]
		sinks[name] = sinkOf(client)
		return controllers.Access{Kit: k.assembleKit(corev1.EventSource{Component: name}, client, broadcaster), Metadata: md}, nil
	}
}

// sinkOf writes events as the user of client.
func sinkOf(client kubernetes.Interface) events.EventSink {
	return &typedcorev1.EventSinkImpl{Interface: client.CoreV1().Events(metav1.NamespaceAll)}
}

// reporters writes each controller's events as that controller's own user; the key is
// the reporting component. It is complete before the first event and implements
// events.EventSink.
type reporters map[string]events.EventSink

// Create implements events.EventSink.
func (r reporters) Create(e *corev1.Event) (*corev1.Event, error) {
	return r[e.Source.Component].Create(e) //nolint:wrapcheck // the broadcaster looks at the kind
}

// Update implements events.EventSink.
func (r reporters) Update(e *corev1.Event) (*corev1.Event, error) {
	return r[e.Source.Component].Update(e) //nolint:wrapcheck // the broadcaster looks at the kind
}

// Patch implements events.EventSink.
func (r reporters) Patch(e *corev1.Event, data []byte) (*corev1.Event, error) {
	return r[e.Source.Component].Patch(e, data) //nolint:wrapcheck // the broadcaster looks at the kind
}

// clusterAccess is how the components of a full peer or a worker reach the cluster. It does not tell
// whether the state is on this machine.
type clusterAccess struct {
	*base

	clientConfig    func(user string) *rest.Config
	client          kubernetes.Interface            // the daemon's own
	informers       informers.SharedInformerFactory // shared by all components
	replicaVerified func() bool                     // what the informers show is known to be current
	view            member.View                     // the health of all peers
	feed            *network.Feed                   // the peers' addresses and pod ranges, for the pod network
	uplink          *roster.Uplink                  // this machine's MTU and tunnel key, for the other peers
	clients         *link.Clients                   // counts connections over all ports of the API and the node API
}

// newKits returns the maker of a component's clients.
func (a *clusterAccess) newKits() *kits {
	return &kits{
		peer: a.record.Name, config: a.clientConfig, informers: a.informers,
		replicaVerified: a.replicaVerified, metrics: metrics.New(a.version), log: a.log,
	}
}

func (a *clusterAccess) runInformers(ctx context.Context) error {
	a.informers.StartWithContext(ctx)
	<-ctx.Done()
	a.informers.Shutdown()
	return nil
}

// waitForNodes waits for the informers that the daemon itself reads.
func (a *clusterAccess) waitForNodes(ctx context.Context) error {
	if !cache.WaitForCacheSync(ctx.Done(), a.informers.Core().V1().Nodes().Informer().HasSynced) {
		return ctx.Err()
	}
	return nil
}
