package apiserver

import (
	"mime"
	"net/http"
	"strings"

	crdserver "k8s.io/apiextensions-apiserver/pkg/apiserver"
	crdopenapi "k8s.io/apiextensions-apiserver/pkg/generated/openapi"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	genericapifilters "k8s.io/apiserver/pkg/endpoints/filters"
	"k8s.io/apiserver/pkg/endpoints/handlers/negotiation"
	"k8s.io/apiserver/pkg/endpoints/handlers/responsewriters"
	genericapirequest "k8s.io/apiserver/pkg/endpoints/request"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/apiserver/pkg/util/notfoundhandler"

	"skein.dev/skein/apiserver/plugins"
	"skein.dev/skein/apiserver/registry"
)

// buildExtensions builds the server of custom resources, the last of the chain.
func (s *Server) buildExtensions(cfg *genericapiserver.RecommendedConfig, options *registry.Options) (*crdserver.CustomResourceDefinitions, error) {
	c := copyConfigForChainedServer(cfg)
	c.SkipOpenAPIInstallation = true
	c.OpenAPIV3Config = newOpenAPITypes(crdserver.Scheme, crdopenapi.GetOpenAPIDefinitions)
	c.MergedResourceConfig = crdserver.DefaultAPIResourceConfigSource()
	crd := &crdserver.Config{
		GenericConfig: c,
		ExtraConfig: crdserver.ExtraConfig{
			CRDRESTOptionsGetter: options.Getter(customCodec),
			MasterCount:          1,
			ServiceResolver:      s.objects,
			AuthResolverWrapper:  plugins.WebhookClients(cfg.LoopbackClientConfig),
		},
	}
	server, err := crd.Complete().New(genericapiserver.NewEmptyDelegateWithCustomHandler(
		notfoundhandler.New(cfg.Serializer, genericapifilters.NoMuxAndDiscoveryIncompleteKey)))
	dropTypeDefinitions(c.OpenAPIV3Config)
	return server, err
}

// customCodec returns the codec of custom resources; apiextensions wraps it with
// their schema and versions.
func customCodec(schema.GroupResource) (runtime.Codec, runtime.GroupVersioner) {
	return unstructured.UnstructuredJSONScheme, nil
}

// refuseCustomProtobuf refuses objects of users' own kinds in protobuf, which has
// no schema for them: the library lists it among their encodings without a strict
// decoder, and a body in it ends in a panic. Their Scale has one.
func (s *Server) refuseCustomProtobuf(h http.Handler, codecs runtime.NegotiatedSerializer) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost || r.Method == http.MethodPut {
			media, _, err := mime.ParseMediaType(r.Header.Get("Content-Type"))
			info, ok := genericapirequest.RequestInfoFrom(r.Context())
			if err == nil && media == runtime.ContentTypeProtobuf && ok && info.IsResourceRequest && info.Subresource != "scale" && strings.Contains(info.APIGroup, ".") {
				if _, err := s.crds.Get(info.Resource + "." + info.APIGroup); err == nil {
					gv := schema.GroupVersion{Group: info.APIGroup, Version: info.APIVersion}
					refusal := negotiation.NewUnsupportedMediaTypeError([]string{runtime.ContentTypeJSON, runtime.ContentTypeYAML})
					responsewriters.ErrorNegotiated(refusal, codecs, gv, w, r)
					return
				}
			}
		}
		h.ServeHTTP(w, r)
	})
}
