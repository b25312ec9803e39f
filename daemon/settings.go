package daemon

import (
	"encoding/json"
	"net/http"

	"skein.dev/skein/api/setting"
	"skein.dev/skein/api/store"
)

// settingServer reads and changes the settings of the mesh, at setting.Path.
type settingServer struct{ store store.Store }

// ServeHTTP implements http.Handler, behind authorization.
func (s settingServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch r.Method {
	case http.MethodGet:
	case http.MethodPut:
		name, value := r.URL.Query().Get("name"), r.URL.Query().Get("value")
		if err := setting.Check(name, value); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		if _, err := s.store.Propose(r.Context(), store.Txn{Ops: []store.Op{{Key: setting.Key(name), Value: []byte(value)}}}); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
	default:
		http.Error(w, "only GET and PUT are known", http.StatusMethodNotAllowed)
		return
	}
	view, err := s.store.Current(r.Context())
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(setting.Read(view)) // the client has gone
}
