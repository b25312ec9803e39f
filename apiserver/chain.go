package apiserver

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"
	"k8s.io/apiserver/pkg/authentication/user"
	genericapifilters "k8s.io/apiserver/pkg/endpoints/filters"
	"k8s.io/apiserver/pkg/endpoints/filters/impersonation"
	genericapirequest "k8s.io/apiserver/pkg/endpoints/request"
	genericapiserver "k8s.io/apiserver/pkg/server"
	genericfilters "k8s.io/apiserver/pkg/server/filters"

	"skein.dev/skein/api/role"
	"skein.dev/skein/apiserver/admit"
	"skein.dev/skein/apiserver/compress"
	"skein.dev/skein/apiserver/fairness"
	"skein.dev/skein/apiserver/oldversions"
)

// longRunning tells which requests take as long as they do.
func (s *Server) longRunning() genericapirequest.LongRunningRequestCheck {
	basic := genericfilters.BasicLongRunningRequestCheck(
		sets.NewString("watch", "proxy"),
		sets.NewString("attach", "exec", "proxy", "log", "portforward"),
	)
	unbounded := sets.New[string]()
	for _, h := range s.cfg.Handlers {
		if h.Unbounded {
			unbounded.Insert(h.Path)
		}
	}
	return func(r *http.Request, info *genericapirequest.RequestInfo) bool {
		return basic(r, info) || !info.IsResourceRequest && unbounded.Has(info.Path)
	}
}

// buildHandlerChain builds the filters from what is switched on: the default one's
// timeouts, tracing, latency tracking and audit cost a third of a create.
func (s *Server) buildHandlerChain(api http.Handler, c *genericapiserver.Config) http.Handler {
	h := withFence(s.fastPath.wrapHandler(s.serveOpenAPI(s.refuseCustomProtobuf(api, c.Serializer))))
	h = s.checkPatchedQuantities(h, c.Serializer, c.MaxRequestBodyBytes)
	h = compress.Lists(oldversions.Convert(h, s.objects, c.Serializer, c.MaxRequestBodyBytes))
	h = admit.NoteMeshClients(h)
	h = s.limitYAMLAliases(h, c.Serializer, c.MaxRequestBodyBytes)
	h = genericapifilters.WithAuthorization(h, c.Authorization.Authorizer, c.Serializer)
	h = s.withSelfAuthorizingHandlers(h)
	s.fairness = fairness.New(fairness.Config{
		Objects: s.objects, Client: s.ClientConfig(selfUser), Informers: s.Informers, MaxReads: s.cfg.MaxReads, MaxWrites: s.cfg.MaxWrites,
		RequestTimeout: c.RequestTimeout, IsLongRunning: c.LongRunningFunc, IsInProcess: isInProcess, Next: h, Log: s.cfg.Log,
	})
	h = s.fairness
	h = impersonation.WithConstrainedImpersonation(h, c.Authorization.Authorizer, c.Serializer)
	unauthorized := genericapifilters.Unauthorized(c.Serializer)
	if s.audit.Enabled() {
		h = genericapifilters.WithAudit(h, s.audit.Backend, s.audit.Policy, c.LongRunningFunc)
		unauthorized = genericapifilters.WithFailedAuthenticationAudit(unauthorized, s.audit.Backend, s.audit.Policy)
	}
	h = s.reportAuthenticatedClients(h)
	h = genericapifilters.WithAuthentication(h, c.Authentication.Authenticator,
		unauthorized, c.Authentication.APIAudiences, c.Authentication.RequestHeaderConfig)
	h = s.abortStalled(genericapifilters.WithWarningRecorder(h))
	h = genericapifilters.WithRequestDeadline(h, s.audit.Backend, s.audit.Policy, c.LongRunningFunc, c.Serializer, c.RequestTimeout)
	h = s.endStreams(h, c.LongRunningFunc)
	if s.cfg.GoawayChance > 0 {
		h = genericfilters.WithProbabilisticGoaway(h, s.cfg.GoawayChance)
	}
	h = withLatencyTrackers(h)
	h = genericapifilters.WithCacheControl(h)
	h = genericfilters.WithHSTS(h, s.cfg.HSTS)
	h = genericapifilters.WithRequestInfo(h, c.RequestInfoResolver)
	h = genericapifilters.WithRequestReceivedTimestamp(h)
	return oldversions.Rename(s.audit.WithInit(genericfilters.WithPanicRecovery(h, c.RequestInfoResolver)))
}

// abortStalled fails the reads and writes of a request that has outlived its deadline. They do not heed its context: a
// client that stops sending or receiving would keep its seats and its list for ever.
func (s *Server) abortStalled(h http.Handler) http.Handler {
	const grace = 5 * time.Second // for the answer that tells of the timeout
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		deadline, isBounded := r.Context().Deadline()
		if !isBounded || s.mayBecomeStream(r) {
			h.ServeHTTP(w, r)
			return
		}
		aborted := make(chan struct{})
		timer := time.AfterFunc(time.Until(deadline)+grace, func() {
			defer close(aborted)
			c := http.NewResponseController(w)
			_, _ = c.SetWriteDeadline(deadline), c.SetReadDeadline(deadline) // a client in this process has none
		})
		defer func() {
			if !timer.Stop() {
				<-aborted // w must not be used after its handler
			}
		}()
		h.ServeHTTP(w, r)
	})
}

// mayBecomeStream reports whether a request is for one of Config.Handlers, which relay and send images, or asks to
// upgrade its connection at a subresource: the API servers of others have such under any name.
func (s *Server) mayBecomeStream(r *http.Request) bool {
	if info, ok := genericapirequest.RequestInfoFrom(r.Context()); ok && info.IsResourceRequest {
		return info.Subresource != "" && r.ContentLength == 0 && r.Header.Get("Upgrade") != ""
	}
	return slices.ContainsFunc(s.cfg.Handlers, func(h Handler) bool { return strings.HasPrefix(r.URL.Path, h.Path) })
}

// withLatencyTrackers has the library measure what a request takes of its own,
// without webhooks and waiting in queues: apiserver_request_sli_duration_seconds,
// which dashboards and error budgets go by.
func withLatencyTrackers(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.ServeHTTP(w, r.WithContext(genericapirequest.WithLatencyTrackers(r.Context())))
	})
}

// reportAuthenticatedClients calls Config.Known for each authenticated request.
func (s *Server) reportAuthenticatedClients(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if u, ok := genericapirequest.UserFrom(r.Context()); ok && u.GetName() != user.Anonymous {
			s.cfg.Known(r.RemoteAddr, u)
		}
		h.ServeHTTP(w, r)
	})
}

// endStreams ends watches and streams when the server stops, so that they do not hold up its
// shutdown, and when the client's certificate is revoked: clients choose how long a watch may
// take, and would see Secrets change after that.
func (s *Server) endStreams(h http.Handler, long genericapirequest.LongRunningRequestCheck) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		info, ok := genericapirequest.RequestInfoFrom(r.Context())
		if !ok || !long(r, info) {
			h.ServeHTTP(w, r)
			return
		}
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		stop := context.AfterFunc(s.streamContext, cancel)
		defer stop()
		if s.cfg.UntilRevoked != nil && r.TLS != nil && len(r.TLS.PeerCertificates) > 0 {
			if revoked := s.cfg.UntilRevoked(r.TLS.PeerCertificates[0]); revoked != nil {
				go func() {
					select {
					case <-revoked:
						cancel()
					case <-ctx.Done():
					}
				}()
			}
		}
		h.ServeHTTP(w, r.WithContext(withQuietStreamLog(ctx, info, s.cfg.Log)))
	})
}

// mayHoldRole reports whether a user may hold a role, and so fence writes with it.
func mayHoldRole(u user.Info, r role.Name) bool {
	switch r {
	case role.Scheduler:
		return u.GetName() == user.KubeScheduler
	case role.Controllers:
		return u.GetName() == user.KubeControllerManager ||
			strings.HasPrefix(u.GetName(), serviceaccount.MakeUsername(metav1.NamespaceSystem, ""))
	}
	return false
}

// withFence takes a request's fence from its header into its context, if the
// user may hold the role; from anyone else a fence means nothing.
func withFence(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		value := r.Header.Get(role.FenceHeader)
		if value == "" {
			h.ServeHTTP(w, r)
			return
		}
		fence, err := role.ParseFence(value)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		if u, ok := genericapirequest.UserFrom(r.Context()); ok && mayHoldRole(u, fence.Role) {
			r = r.WithContext(role.WithFence(r.Context(), fence))
		}
		h.ServeHTTP(w, r)
	})
}
