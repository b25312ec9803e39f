package admit

import (
	"context"
	"net/http"
	"strings"

	meshv1 "skein.dev/skein/api/mesh/v1alpha1"
)

type meshClientKey struct{}

// NoteMeshClients marks the requests for Peers that a daemon or a command of the mesh sends. They are known
// by the program in their User-Agent. Older versions send the name of their file there, such as skein.next,
// or none, for which package http names itself: so they leave, and come back as a new server.
func NoteMeshClients(next http.Handler) http.Handler {
	peers := "/apis/" + meshv1.SchemeGroupVersion.String() + "/peers"
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, peers) {
			if program, _, _ := strings.Cut(r.UserAgent(), "/"); strings.Contains(program, "skein") || program == "Go-http-client" {
				r = r.WithContext(context.WithValue(r.Context(), meshClientKey{}, true))
			}
		}
		next.ServeHTTP(w, r)
	})
}

func isMeshClient(ctx context.Context) bool { return ctx.Value(meshClientKey{}) != nil }
