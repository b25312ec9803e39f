package plugins

import (
	noopoteltrace "go.opentelemetry.io/otel/trace/noop"
	"k8s.io/apiserver/pkg/util/webhook"
	"k8s.io/client-go/rest"

	"skein.dev/skein/internal/noproxy"
)

// WebhookClients configures the clients of admission and conversion webhooks; self is that of the API server
// itself. A webhook behind a Service is called directly, and one with a URL as the proxy's variables say.
func WebhookClients(self *rest.Config) webhook.AuthenticationInfoResolverWrapper {
	wrap := webhook.NewDefaultAuthenticationInfoResolverWrapper(nil, nil, self, noopoteltrace.NewTracerProvider())
	return func(delegate webhook.AuthenticationInfoResolver) webhook.AuthenticationInfoResolver {
		return wrap(&webhook.AuthenticationInfoResolverDelegator{
			ClientConfigForFunc: delegate.ClientConfigFor,
			ClientConfigForServiceFunc: func(name, namespace string, port int) (*rest.Config, error) {
				cfg, err := delegate.ClientConfigForService(name, namespace, port)
				if err == nil && cfg.Proxy == nil {
					cfg = rest.CopyConfig(cfg)
					cfg.Proxy = noproxy.ForService
				}
				return cfg, err
			},
		})
	}
}
