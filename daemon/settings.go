package daemon

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"

	"skein.dev/skein/api/setting"
	"skein.dev/skein/api/store"
)

// settingServer reads and changes the settings of the mesh, at setting.Path.
type settingServer struct {
	store store.Store
	// checkVIP refuses a virtual address that is somebody's.
	checkVIP func(context.Context, netip.Addr) error
}

// checkSetting refuses a value that the setting cannot have, or not in this mesh.
func (s settingServer) checkSetting(ctx context.Context, name, value string) error {
	if err := setting.Check(name, value); err != nil || name != setting.VIP || value == setting.None {
		return err
	}
	vip, err := setting.ParseVIP(value)
	if err == nil {
		err = s.checkVIP(ctx, vip)
	}
	if err != nil {
		return fmt.Errorf("setting %s %q: %w", name, value, err)
	}
	return nil
}

// ServeHTTP implements http.Handler, behind authorization.
func (s settingServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch r.Method {
	case http.MethodGet:
	case http.MethodPut:
		name, value := r.URL.Query().Get("name"), r.URL.Query().Get("value")
		if err := s.checkSetting(r.Context(), name, value); err != nil {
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
