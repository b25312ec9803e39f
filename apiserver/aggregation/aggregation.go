// Package aggregation puts the library's aggregator before the servers of this
// peer: by APIServices it lists all groups and passes requests for those of other
// API servers on.
//
// Its invariant: all peers register the same groups, whatever each has seen
// before, for a peer registers again what another takes away.
package aggregation

import (
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"time"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/apiserver/pkg/server/healthz"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	aggregator "k8s.io/kube-aggregator/pkg/apiserver"
	aggclient "k8s.io/kube-aggregator/pkg/client/clientset_generated/clientset/typed/apiregistration/v1"
	"k8s.io/kube-aggregator/pkg/controllers/autoregister"

	"skein.dev/skein/apiserver/objects"
	"skein.dev/skein/apiserver/oldversions"
	"skein.dev/skein/internal/noproxy"
)

// Priorities of groups in discovery: ours before custom ones.
const (
	kindPriority, kindVersionPriority     = 17000, 15
	customPriority, customVersionPriority = 1000, 100
)

// Config configures an [Aggregator].
type Config struct {
	// Generic is the aggregator's own: it is changed.
	Generic *genericapiserver.RecommendedConfig
	// Kinds serves the GroupVersions itself, and leads to the server of custom
	// resources, whose definitions CRDs knows.
	Kinds         *genericapiserver.GenericAPIServer
	GroupVersions []schema.GroupVersion
	// Replaceable are those of them that yield to a server that users install:
	// metrics-server takes metrics.k8s.io. Their APIServices are hidden from all users' programs but kubectl.
	Replaceable []schema.GroupVersion
	CRDs        cache.SharedIndexInformer
	Objects     *objects.Reader
	// Informers returns a factory whose informers read the replica.
	Informers func(kubernetes.Interface) informers.SharedInformerFactory
	// CertFile and KeyFile have the certificate that is shown to other API
	// servers; may be empty, and may be one file.
	CertFile, KeyFile string
	Log               *slog.Logger
}

// Aggregator is the first of the chained servers.
type Aggregator struct {
	*aggregator.APIAggregator

	cfg Config
}

// New chains the aggregator before c.Kinds. Nothing runs before its post-start
// hooks do.
func New(c Config) (*Aggregator, error) {
	c.Generic.MergedResourceConfig = aggregator.DefaultAPIResourceConfigSource()
	c.Generic.RESTOptionsGetter = placeholderOptions{RESTOptionsGetter: c.Generic.RESTOptionsGetter, hidden: c.Replaceable}
	buildChain := c.Generic.BuildHandlerChainFunc
	c.Generic.BuildHandlerChainFunc = func(h http.Handler, cfg *genericapiserver.Config) http.Handler {
		return buildChain(noteKubectl(h), cfg)
	}
	config := &aggregator.Config{
		GenericConfig: c.Generic,
		ExtraConfig: aggregator.ExtraConfig{
			ServiceResolver: noproxy.AliasResolver{Resolver: c.Objects}, ProxyTransport: &http.Transport{DialContext: noproxy.DialAlias},
			ProxyClientCertFile: c.CertFile, ProxyClientKeyFile: c.KeyFile,
			DisableRemoteAvailableConditionController: true, // ours begins with the first remote server
		},
	}
	behind := &hiddenDelegates{DelegationTarget: c.Kinds}
	agg, err := config.Complete().NewWithDelegate(behind)
	if err != nil {
		return nil, err
	}
	behind.hidden = true
	a := &Aggregator{APIAggregator: agg, cfg: c}
	if err := a.registerGroups(); err != nil {
		return nil, err
	}
	if err := a.startAvailabilityChecks(); err != nil {
		return nil, err
	}
	return a, agg.GenericAPIServer.AddHealthChecks(healthz.NamedCheck("autoregister-completion", a.checkRegistered))
}

// APIServices is the informer of all groups that are registered.
func (a *Aggregator) APIServices() cache.SharedIndexInformer {
	return a.APIRegistrationInformers.Apiregistration().V1().APIServices().Informer()
}

// hiddenDelegates are the servers behind the aggregator, to which it passes
// requests on. Once it is built it sees none: it would ask each every second
// whether its description has changed, which the publisher knows better.
type hiddenDelegates struct {
	genericapiserver.DelegationTarget

	hidden bool
}

// UnprotectedHandler implements genericapiserver.DelegationTarget.
func (d *hiddenDelegates) UnprotectedHandler() http.Handler {
	if d.hidden {
		return nil
	}
	return d.DelegationTarget.UnprotectedHandler()
}

// NextDelegate implements genericapiserver.DelegationTarget.
func (d *hiddenDelegates) NextDelegate() genericapiserver.DelegationTarget {
	if d.hidden {
		return nil
	}
	return d.DelegationTarget.NextDelegate()
}

// registerGroups keeps an APIService for every group that this server has itself:
// what the aggregator does not know it does not list.
func (a *Aggregator) registerGroups() error {
	client, err := aggclient.NewForConfig(a.cfg.Generic.LoopbackClientConfig)
	if err != nil {
		return err
	}
	auto := autoregister.NewAutoRegisterController(a.APIRegistrationInformers.Apiregistration().V1().APIServices(), client)
	for _, gv := range append(slices.Clone(a.cfg.GroupVersions), apiextensionsv1.SchemeGroupVersion) {
		if !slices.Contains(a.cfg.Replaceable, gv) {
			auto.AddAPIServiceToSync(apiService(gv, kindPriority, kindVersionPriority))
		}
	}
	if err := oldversions.Publish(a.cfg.Generic.AggregatedDiscoveryGroupManager); err != nil {
		return err
	}
	if err := a.registerUnmanagedGroups(client); err != nil {
		return err
	}
	informer := a.cfg.CRDs
	sync := func(obj any) {
		if gone, ok := obj.(cache.DeletedFinalStateUnknown); ok {
			obj = gone.Obj
		}
		if crd, ok := obj.(*apiextensionsv1.CustomResourceDefinition); ok {
			syncAPIServices(auto, informer.GetStore(), crd)
		}
	}
	told, err := informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc: sync, DeleteFunc: sync,
		UpdateFunc: func(before, after any) { sync(before); sync(after) },
	})
	if err != nil {
		return err
	}
	return a.GenericAPIServer.AddPostStartHook("kube-apiserver-autoregistration", func(c genericapiserver.PostStartHookContext) error {
		go func() {
			// What it has not been told of by then it takes away from all peers.
			if cache.WaitForCacheSync(c.Done(), told.HasSynced) {
				auto.Run(1, c.Done())
			}
		}()
		return nil
	})
}

// registerUnmanagedGroups registers the replaceable groups and the old versions whenever nobody
// has: it creates their APIServices, and never changes one, for then it is a user's. They lack
// autoregister's label, by which peers of a release that does not know them would delete them.
func (a *Aggregator) registerUnmanagedGroups(client aggclient.APIServicesGetter) error {
	var own []*apiregistrationv1.APIService
	for _, gv := range a.cfg.Replaceable {
		if slices.Contains(a.cfg.GroupVersions, gv) {
			own = append(own, apiService(gv, kindPriority, kindVersionPriority))
		}
	}
	for _, gv := range oldversions.GroupVersions() {
		own = append(own, apiService(gv, oldversions.Priority, oldversions.Priority))
	}
	gone := make(chan struct{}, 1)
	told, err := a.APIServices().AddEventHandler(cache.ResourceEventHandlerFuncs{DeleteFunc: func(any) {
		select {
		case gone <- struct{}{}:
		default:
		}
	}})
	if err != nil {
		return err
	}
	return a.GenericAPIServer.AddPostStartHook("skein-replaceable-group", func(c genericapiserver.PostStartHookContext) error {
		go func() {
			for cache.WaitForCacheSync(c.Done(), told.HasSynced) {
				var retry <-chan time.Time
				for _, svc := range own {
					if _, known, err := a.APIServices().GetStore().GetByKey(svc.Name); err != nil || known {
						continue
					}
					if _, err := client.APIServices().Create(c, svc, metav1.CreateOptions{}); err != nil && !apierrors.IsAlreadyExists(err) {
						retry = time.After(time.Second)
					}
				}
				select {
				case <-c.Done():
					return
				case <-gone:
				case <-retry:
				}
			}
		}()
		return nil
	})
}

// syncAPIServices registers the versions that crd names and that it, or another
// definition of its group, serves now, and drops the others. All peers must
// come to the same answer, whatever each has seen before: a peer registers
// again what another takes away.
func syncAPIServices(auto autoregister.AutoAPIServiceRegistration, definitions cache.Store, crd *apiextensionsv1.CustomResourceDefinition) {
	served := map[string]bool{}
	for _, obj := range definitions.List() {
		if other, ok := obj.(*apiextensionsv1.CustomResourceDefinition); ok && other.Spec.Group == crd.Spec.Group {
			for _, v := range other.Spec.Versions {
				served[v.Name] = served[v.Name] || v.Served
			}
		}
	}
	for _, v := range crd.Spec.Versions {
		gv := schema.GroupVersion{Group: crd.Spec.Group, Version: v.Name}
		if served[v.Name] {
			auto.AddAPIServiceToSync(apiService(gv, customPriority, customVersionPriority))
		} else {
			auto.RemoveAPIServiceToSync(apiServiceName(gv))
		}
	}
}

func apiServiceName(gv schema.GroupVersion) string { return gv.Version + "." + gv.Group }

func apiService(gv schema.GroupVersion, group, versionPriority int32) *apiregistrationv1.APIService {
	return &apiregistrationv1.APIService{
		ObjectMeta: metav1.ObjectMeta{Name: apiServiceName(gv)},
		Spec: apiregistrationv1.APIServiceSpec{
			Group: gv.Group, Version: gv.Version, GroupPriorityMinimum: group, VersionPriority: versionPriority,
		},
	}
}

// checkRegistered fails while one of this server's own groups is not registered:
// discovery lacks it.
func (a *Aggregator) checkRegistered(*http.Request) error {
	known := map[string]bool{}
	for _, obj := range a.APIServices().GetStore().List() {
		if svc, ok := obj.(*apiregistrationv1.APIService); ok {
			known[svc.Name] = true
		}
	}
	for _, gv := range a.cfg.GroupVersions {
		if name := apiServiceName(gv); !known[name] {
			return fmt.Errorf("missing APIService: %s", name)
		}
	}
	return nil
}
