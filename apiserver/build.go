package apiserver

import (
	"fmt"
	"log" //nolint:depguard // http.Server has no other way to be told where its errors go
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	crdserver "k8s.io/apiextensions-apiserver/pkg/apiserver"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/version"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authentication/authenticator"
	"k8s.io/apiserver/pkg/endpoints/discovery/aggregated"
	"k8s.io/apiserver/pkg/registry/rest"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/apiserver/pkg/server/healthz"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/component-base/compatibility"
	buildversion "k8s.io/component-base/version"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	aggscheme "k8s.io/kube-aggregator/pkg/apiserver/scheme"
	aggopenapi "k8s.io/kube-aggregator/pkg/generated/openapi"
	metricsv1beta1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"skein.dev/skein/api/sealkey"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/api/tokenkey"
	"skein.dev/skein/apiserver/access"
	"skein.dev/skein/apiserver/aggregation"
	"skein.dev/skein/apiserver/audit"
	"skein.dev/skein/apiserver/custommetrics"
	"skein.dev/skein/apiserver/heartbeat"
	"skein.dev/skein/apiserver/plugins"
	"skein.dev/skein/apiserver/registry"
	"skein.dev/skein/apiserver/sealing"
	"skein.dev/skein/apiserver/services"
	"skein.dev/skein/apiserver/systemobjects"
	"skein.dev/skein/apiserver/tokens"
)

// Version is the Kubernetes API that is served.
const Version = "1.37.2"

// servedVersion adds to the version of the API whose server this is.
type servedVersion struct{ compatibility.EffectiveVersion }

// Info implements compatibility.EffectiveVersion.
func (e servedVersion) Info() *version.Info {
	i := e.EffectiveVersion.Info()
	i.GitVersion = "v" + Version + "+skein"
	if built := buildversion.Get().GitVersion; strings.HasPrefix(built, "v"+Version) { // set by the linker
		i.GitVersion = built
	}
	if i.GitTreeState == "" {
		i.GitTreeState = "clean"
	}
	return i
}

func newHTTPErrorLog(l *slog.Logger) *log.Logger {
	return slog.NewLogLogger(l.Handler(), slog.LevelDebug)
}

// buildServers builds everything between a request and the store. A request goes
// through the filters once, and then along the chain until a server knows its path:
//
//	           open handlers (joining a mesh, without authentication)
//	             │ other paths
//	           filters of chain.go: audit, authenticate, queue, authorize
//	             ├── fastpath.go: straight to the storage of a built-in kind
//	             │ what that does not know for certain
//	generic    aggregator ──────── API servers of others
//	             │
//	kinds      built-in kinds, reviews, tokens, Config.Handlers
//	             │
//	crds       custom resources
//	             │
//	           404
//
// All storages are made by registry.Options, so every write is admitted, encrypted
// and joined in the same way, and ends in the replicated store. The order below
// follows from who needs whom: encryption before the kinds that are stored, tokens
// before who checks them, and the last server of the chain before the first.
func (s *Server) buildServers() error {
	var err error
	if s.scheme, err = registry.NewScheme(s.cfg.Kinds); err != nil {
		return err
	}
	if s.audit, err = audit.New(s.cfg.Audit, s.cfg.Log); err != nil {
		return err
	}
	s.audit.CopyTo(s.cfg.AuditCopy)
	s.sealing, err = sealing.New(s.requestContext, sealing.Config{
		Store: s.cfg.Store, Keys: s.cfg.Sealing, File: s.cfg.EncryptionFile, Files: s.files, Peer: string(s.cfg.Peer),
		SealedKeys: s.cfg.SealedKeys,
	})
	if err != nil {
		return err
	}
	s.services = services.New(services.Config{Store: s.cfg.Store, Objects: s.objects, CIDRs: s.cfg.ServiceCIDRs, NodePorts: s.cfg.NodePorts})
	beats := &heartbeat.Heartbeats{Members: s.cfg.Members, Objects: s.objects}
	options := &registry.Options{
		Store: s.cfg.Store, MeasureStore: s.cfg.MeasureStore, Log: s.cfg.Log, Join: s.services.Joiner, Live: beats.LiveView, Seal: s.sealing.Transformer,
	}
	s.storageOptions = options
	for i := range s.cfg.Kinds {
		k := &s.cfg.Kinds[i]
		r, err := registry.New(k, s.scheme, options)
		if err != nil {
			return err
		}
		s.resources[k.Resource.Group+"/"+k.Resource.Resource] = r
	}
	if s.cfg.ServiceAccountKey != nil {
		s.tokens, err = tokens.New(s.requestContext, tokens.Config{
			Store: s.cfg.Store, Objects: s.objects, Key: s.cfg.ServiceAccountKey, Name: s.cfg.Issuer, Sealer: s.sealing.Sealer(), Log: s.cfg.Log,
		})
		if err != nil {
			return err
		}
	}
	if s.access, err = s.newAccess(); err != nil {
		return err
	}
	if s.system, err = s.newSystemObjects(); err != nil {
		return err
	}
	cfg, err := s.genericConfig(options)
	if err != nil {
		return err
	}
	crds, err := s.buildExtensions(cfg, options)
	if err != nil {
		return fmt.Errorf("custom resources: %w", err)
	}
	definitions := crds.Informers.Apiextensions().V1().CustomResourceDefinitions()
	s.crds, s.crdInformer = definitions.Lister(), definitions.Informer()
	own := copyConfigForChainedServer(cfg)
	own.SkipOpenAPIInstallation = true // published lazily, see publish.go
	kinds, err := own.Complete().New("skein", crds.GenericAPIServer)
	if err != nil {
		return err
	}
	if err := s.installKinds(kinds, &own.Config); err != nil {
		return err
	}
	if err := s.buildAggregator(cfg, kinds); err != nil {
		return fmt.Errorf("aggregator: %w", err)
	}
	s.publishAPI(cfg, kinds, crds)
	compactRoutes(s.generic, crds.GenericAPIServer, kinds)
	s.handler = withLargeStack(s.withUnauthenticatedHandlers(s.generic.Handler))
	return nil
}

// newAccess makes what authenticates and authorizes requests. It reads the replica, so it
// needs the kinds; the filters and admission need it.
func (s *Server) newAccess() (*access.Access, error) {
	c := access.Config{
		Objects: s.objects, Files: s.files, Peer: string(s.cfg.Peer), Issuer: s.cfg.Issuer,
		InProcess: authenticator.RequestFunc(authenticateInProcess),
		ClientCA:  s.cfg.ClientCA, IsRevoked: s.cfg.IsRevoked, FrontProxyCA: s.cfg.FrontProxy.CA,
		AuthenticationFile: s.cfg.AuthenticationFile, AuthorizationFile: s.cfg.AuthorizationFile, TokenWebhook: s.cfg.TokenWebhook,
	}
	if s.tokens != nil {
		c.ServiceAccounts = s.tokens
	}
	return access.New(s.requestContext, c)
}

// newAdmission makes the admission chain. It reads CustomResourceDefinitions through a
// function: their server is built later, because it is admitted by this chain, too.
func (s *Server) newAdmission(c *genericapiserver.RecommendedConfig) (admission.Interface, error) {
	autoscalers, err := s.newVerticalReader()
	if err != nil {
		return nil, err
	}
	return plugins.New(s.requestContext, plugins.Config{
		Choice:  s.cfg.pluginChoice(),
		Objects: s.objects, Kinds: s.cfg.Kinds, VerticalAutoscalers: autoscalers, CheckSchedulerConfig: s.cfg.CheckSchedulerConfig,
		CRDs:   func() ([]*apiextensionsv1.CustomResourceDefinition, error) { return s.crds.List(labels.Everything()) },
		Client: c.LoopbackClientConfig, Informers: s.Informers,
		Authorizer: s.access.Authorizer, RBAC: s.access.RBAC, Version: c.EffectiveVersion, PodCIDRs: s.cfg.PodCIDRs,
		VIP: func() netip.Addr { return setting.FindVIP(s.cfg.Store.Local()) },
	})
}

// buildAggregator puts the aggregator before the kinds. It comes last, because it is the
// first server that a request meets and hands on what is not for API servers of others.
func (s *Server) buildAggregator(cfg *genericapiserver.RecommendedConfig, kinds *genericapiserver.GenericAPIServer) error {
	c := copyConfigForChainedServer(cfg)
	c.SkipOpenAPIInstallation = true
	c.OpenAPIV3Config = newOpenAPITypes(aggscheme.Scheme, aggopenapi.GetOpenAPIDefinitions)
	c.EnableMetrics = false
	c.EnableProfiling = s.cfg.Profiling // here alone: the first server of the chain sees every path
	agg, err := aggregation.New(aggregation.Config{
		Generic: c, Kinds: kinds, GroupVersions: groupVersions(s.cfg.Kinds), CRDs: s.crdInformer,
		Replaceable: append(custommetrics.GroupVersions(), metricsv1beta1.SchemeGroupVersion),
		Objects:     s.objects, Informers: s.Informers, CertFile: s.cfg.FrontProxy.CertFile, KeyFile: s.cfg.FrontProxy.KeyFile, Log: s.cfg.Log,
	})
	if err != nil {
		return err
	}
	s.installMetrics(agg.GenericAPIServer.Handler.NonGoRestfulMux)
	if s.cfg.Profiling {
		serveHeapProfiles(agg.GenericAPIServer.Handler.NonGoRestfulMux)
	}
	if err := s.fastPath.followAPIServices(agg.APIServices()); err != nil {
		return err
	}
	if err := s.milestones.addHooks(agg.GenericAPIServer); err != nil {
		return err
	}
	prepared, err := agg.PrepareRun()
	if err != nil {
		return err
	}
	dropTypeDefinitions(c.OpenAPIV3Config)
	s.generic = prepared.GenericAPIServer
	s.remoteOpenAPI = agg.GenericAPIServer.Handler.NonGoRestfulMux
	return nil
}

func aggregatorVersion() schema.GroupVersion { return apiregistrationv1.SchemeGroupVersion }

func (s *Server) newSystemObjects() (*systemobjects.Keeper, error) {
	return systemobjects.New(systemobjects.Config{
		Objects: s.objects, Client: s.ClientConfig(selfUser), ServiceCIDRs: s.cfg.ServiceCIDRs, APIPort: apiPort(s.cfg.Listener),
		Endpoints: s.cfg.Endpoints, EndpointsChanged: s.cfg.EndpointsChanged, DNS: s.cfg.DNS, Metrics: s.cfg.MetricsServices,
		ClientCA: s.cfg.ClientCA, FrontProxyCA: s.cfg.FrontProxy.CA, RequestHeaders: s.access.RequestHeaders, Log: s.cfg.Log,
	})
}

const defaultAPIPort = 6443

// apiPort returns the port on which this peer serves the API.
func apiPort(l net.Listener) int32 {
	if l != nil {
		if at, err := netip.ParseAddrPort(l.Addr().String()); err == nil && at.Port() != 0 {
			return int32(at.Port())
		}
	}
	return defaultAPIPort
}

// copyConfigForChainedServer copies what a chained server must not share.
func copyConfigForChainedServer(c *genericapiserver.RecommendedConfig) *genericapiserver.RecommendedConfig {
	out := *c
	out.PostStartHooks = map[string]genericapiserver.PostStartHookConfigEntry{}
	return &out
}

// genericConfig returns the configuration with which all servers of the chain begin:
// who comes in, what is admitted and how the API is described is the same for all.
func (s *Server) genericConfig(options *registry.Options) (*genericapiserver.RecommendedConfig, error) {
	c := genericapiserver.NewRecommendedConfig(s.scheme.Codecs)
	c.LoopbackClientConfig = s.ClientConfig(selfUser)
	loopback, err := kubernetes.NewForConfig(c.LoopbackClientConfig)
	if err != nil {
		return nil, err
	}
	c.SharedInformerFactory = informers.NewSharedInformerFactory(loopback, 0)
	c.EffectiveVersion = servedVersion{compatibility.NewEffectiveVersionFromString(Version, "1.37", "1.37")}
	c.ExternalAddress = "kubernetes.default.svc:443"
	c.EnableProfiling = false         // buildAggregator serves it, once
	c.FlowControl = nil               // package fairness queues requests, while the server is busy
	c.StorageObjectCountTracker = nil // and counts objects itself
	c.LongRunningFunc = s.longRunning()
	c.RequestTimeout = s.cfg.RequestTimeout
	c.BuildHandlerChainFunc = s.buildHandlerChain
	c.AddReadyzChecks(healthz.NamedCheck("store-quorum", s.checkQuorum), healthz.NamedCheck("first-objects", s.checkBootstrapped),
		healthz.NamedCheck("stopping", s.checkNotStopping))
	if check := s.cfg.CheckDisk; check != nil {
		c.AddReadyzChecks(healthz.NamedCheck("store-disk", func(*http.Request) error { return check() }))
	}
	if check := s.cfg.CheckClock; check != nil {
		c.AddReadyzChecks(healthz.NamedCheck("clock", func(*http.Request) error { return check() }))
	}
	c.AddHealthChecks(healthz.NamedCheck("etcd", s.checkReplicaOpen)) // upstream's name of the store
	c.AddHealthChecks(s.sealing.HealthChecks()...)
	c.AggregatedDiscoveryGroupManager = aggregated.NewResourceManager("apis") // shared, else groups vanish from discovery
	c.RESTOptionsGetter = options.Getter(chainedServerCodec)
	c.Authentication.RequestHeaderConfig = s.access.RequestHeaders
	c.Authentication.Authenticator = s.access.Authenticator
	c.Authorization.Authorizer = s.access.Authorizer
	if c.AdmissionControl, err = s.newAdmission(c); err != nil {
		return nil, err
	}
	setOpenAPIConfig(c, s.scheme)
	return c, nil
}

// chainedServerCodec returns how APIServices and CustomResourceDefinitions are
// stored.
func chainedServerCodec(r schema.GroupResource) (runtime.Codec, runtime.GroupVersioner) {
	factory, gv := crdserver.Codecs, apiextensionsv1.SchemeGroupVersion
	if r.Group == aggregatorVersion().Group {
		factory, gv = aggscheme.Codecs, aggregatorVersion()
	}
	info, _ := runtime.SerializerInfoForMediaType(factory.SupportedMediaTypes(), runtime.ContentTypeProtobuf)
	hub := schema.GroupVersion{Group: gv.Group, Version: runtime.APIVersionInternal}
	return factory.CodecForVersions(info.Serializer, factory.UniversalDeserializer(), gv, hub), gv
}

// installKinds serves the kinds, group by group. A kind that several versions or groups
// have (events, scales) has one storage, under a path of each.
func (s *Server) installKinds(g *genericapiserver.GenericAPIServer, c *genericapiserver.Config) error {
	storages := map[schema.GroupVersion]map[string]rest.Storage{}
	put := func(gv schema.GroupVersion, path string, st rest.Storage) {
		if storages[gv] == nil {
			storages[gv] = map[string]rest.Storage{}
		}
		storages[gv][path] = st
	}
	for _, r := range s.resources {
		for path, st := range r.Paths {
			put(r.Kind.Resource.GroupVersion(), path, st)
			for _, v := range r.Kind.Versions {
				put(v.Resource.GroupVersion(), path, st)
			}
		}
	}
	if err := s.addSubresources(put); err != nil {
		return err
	}
	groups := map[string]*genericapiserver.APIGroupInfo{}
	for gv, paths := range storages {
		info := groups[gv.Group]
		if info == nil {
			i := genericapiserver.NewDefaultAPIGroupInfo(gv.Group, s.scheme.Scheme, runtime.NewParameterCodec(s.scheme.Scheme), s.scheme.Codecs)
			i.NegotiatedSerializer = s.scheme.Wire()
			info = &i
			groups[gv.Group] = info
		}
		info.VersionedResourcesStorageMap[gv.Version] = paths
	}
	core := groups[""]
	if core != nil {
		if err := g.InstallLegacyAPIGroup(genericapiserver.DefaultLegacyAPIPrefix, core); err != nil {
			return fmt.Errorf("install the core group: %w", err)
		}
		defer func() { core.StaticOpenAPISpec = nil }() // the library keeps it, and nobody reads it again
		delete(groups, "")
	}
	// All at once: what field managers know of the types is built once for all.
	named := slices.Collect(maps.Values(groups))
	if err := g.InstallAPIGroups(named...); err != nil {
		return fmt.Errorf("install groups: %w", err)
	}
	for _, info := range named {
		info.StaticOpenAPISpec = nil
	}
	if err := s.installHandlers(g); err != nil {
		return err
	}
	if err := s.fastPath.collectRoutes(g); err != nil || core == nil {
		return err
	}
	return s.fastPath.replaceCreates(g, core, c)
}

// installHandlers serves the paths that are of no kind.
func (s *Server) installHandlers(g *genericapiserver.GenericAPIServer) error {
	if sealer := s.sealing.Sealer(); sealer != nil {
		mountHandler(g, sealkey.Path, sealer)
	}
	if s.tokens != nil {
		s.tokens.Publish(g.Handler.GoRestfulContainer)
		mountHandler(g, tokenkey.Path, s.tokens.KeysHandler())
	}
	for _, h := range s.cfg.Handlers {
		if !h.Open && !h.Authorizes {
			mountHandler(g, h.Path, h.Handler)
		}
	}
	return s.installCustomMetrics(g)
}

func mountHandler(g *genericapiserver.GenericAPIServer, path string, h http.Handler) {
	if strings.HasSuffix(path, "/") {
		g.Handler.NonGoRestfulMux.HandlePrefix(path, h)
		return
	}
	g.Handler.NonGoRestfulMux.Handle(path, h)
}

// groupVersions returns all group versions that the kinds are served in.
func groupVersions(kinds []registry.Kind) []schema.GroupVersion {
	seen := map[schema.GroupVersion]bool{authenticationv1.SchemeGroupVersion: true, authorizationv1.SchemeGroupVersion: true}
	for _, k := range kinds {
		if k.Resource == corev1.SchemeGroupVersion.WithResource("nodes") {
			seen[metricsv1beta1.SchemeGroupVersion] = true
		}
		seen[k.Resource.GroupVersion()] = true
		for _, v := range k.Versions {
			seen[v.Resource.GroupVersion()] = true
		}
	}
	out := custommetrics.GroupVersions()
	for gv := range seen {
		out = append(out, gv)
	}
	slices.SortFunc(out, func(a, b schema.GroupVersion) int { return strings.Compare(a.String(), b.String()) })
	return out
}
