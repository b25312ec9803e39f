package apiserver

import (
	"bytes"
	"io"
	"net/http"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apiserver/pkg/endpoints/handlers/responsewriters"
	"k8s.io/apiserver/pkg/endpoints/request"
)

// checkPatchedQuantities refuses vast quantities in strategic merge patches and in server-side
// apply. The library makes objects of these without the scheme's decoder, which checks all else.
func (s *Server) checkPatchedQuantities(h http.Handler, codecs runtime.NegotiatedSerializer, maxBody int64) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		media, _, _ := strings.Cut(r.Header.Get("Content-Type"), ";")
		info, ok := request.RequestInfoFrom(r.Context())
		if !ok || info.Verb != "patch" || info.Subresource == "proxy" || media == string(types.JSONPatchType) || media == string(types.MergePatchType) {
			h.ServeHTTP(w, r)
			return
		}
		if resource := s.resources[info.APIGroup+"/"+info.Resource]; resource != nil {
			body, err := io.ReadAll(io.LimitReader(r.Body, maxBody+1)) // the library refuses one that is longer
			if err == nil {
				err = s.scheme.CheckQuantities(body, resource.Kind.Kind)
			}
			if err != nil {
				responsewriters.ErrorNegotiated(apierrors.NewBadRequest(err.Error()), codecs, resource.Kind.Resource.GroupVersion(), w, r)
				return
			}
			r.Body = io.NopCloser(bytes.NewReader(body))
		}
		h.ServeHTTP(w, r)
	})
}
