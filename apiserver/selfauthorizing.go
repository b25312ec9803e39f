package apiserver

import (
	"net/http"
	"slices"
	"strings"
)

// withSelfAuthorizingHandlers serves the paths of the handlers that authorize by themselves, and
// hands on the rest.
func (s *Server) withSelfAuthorizingHandlers(next http.Handler) http.Handler {
	own := slices.DeleteFunc(slices.Clone(s.cfg.Handlers), func(h Handler) bool { return !h.Authorizes })
	if len(own) == 0 {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for i := range own {
			if rest, ok := strings.CutPrefix(r.URL.Path, own[i].Path); ok && (rest == "" || strings.HasSuffix(own[i].Path, "/")) {
				own[i].Handler.ServeHTTP(w, r)
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}
