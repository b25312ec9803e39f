package apiserver

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/endpoints/handlers/responsewriters"
	"k8s.io/apiserver/pkg/endpoints/request"

	"skein.dev/skein/internal/yamlsize"
)

// limitYAMLAliases refuses a body that its YAML aliases would expand beyond maxBody. It must come before
// all that decodes. It ignores the content type: the check of quantities reads as YAML whatever is no JSON.
func (s *Server) limitYAMLAliases(h http.Handler, codecs runtime.NegotiatedSerializer, maxBody int64) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		info, ok := request.RequestInfoFrom(r.Context())
		if !ok || r.Method == http.MethodGet || r.Body == nil || r.Body == http.NoBody || !s.decodesBody(info) {
			h.ServeHTTP(w, r)
			return
		}
		body, err := io.ReadAll(io.LimitReader(r.Body, maxBody+1))
		if err == nil && int64(len(body)) <= maxBody {
			err = yamlsize.Check(body, int(maxBody))
		}
		switch {
		case int64(len(body)) > maxBody:
			err = apierrors.NewRequestEntityTooLargeError(fmt.Sprintf("limit is %d", maxBody))
		case errors.Is(err, yamlsize.ErrTooLarge):
			err = apierrors.NewRequestEntityTooLargeError(fmt.Sprintf("limit is %d, and %v: use fewer aliases, or split the object", maxBody, err))
		case err != nil:
			err = apierrors.NewBadRequest("read the request: " + err.Error())
		default:
			r.Body = io.NopCloser(bytes.NewReader(body))
			h.ServeHTTP(w, r)
			return
		}
		responsewriters.ErrorNegotiated(err, codecs, schema.GroupVersion{Group: info.APIGroup, Version: info.APIVersion}, w, r)
	})
}

// decodesBody reports whether the body of a request is an object for this server, and not passed on
// to a pod, a node or another API server.
func (s *Server) decodesBody(info *request.RequestInfo) bool {
	if !info.IsResourceRequest || info.APIGroup == "" && info.Subresource == "proxy" {
		return false
	}
	remote := s.fastPath.remoteVersions.Load()
	return remote == nil || !(*remote)[schema.GroupVersion{Group: info.APIGroup, Version: info.APIVersion}]
}
