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
	peers    func() peerClient // it is made after the API
}

// checkSetting returns a value as it is stored. It refuses one that the setting cannot have, or not in this mesh.
func (s settingServer) checkSetting(ctx context.Context, name, value string) (_ string, err error) {
	if err := setting.Check(name, value); err != nil || value == setting.None {
		return value, err
	}
	switch name {
	case setting.VIP:
		vip, _ := setting.ParseVIP(value) // it was checked above
		err = s.checkVIP(ctx, vip)
	case setting.TLSSAN:
		sans, _ := setting.ParseSANs(value) // likewise
		value, err = sans.String(), checkSANsAreFree(ctx, s.peers(), sans)
	}
	if err != nil {
		return "", fmt.Errorf("setting %s %q: %w", name, value, err)
	}
	return value, nil
}

// ServeHTTP implements http.Handler, behind authorization.
func (s settingServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch r.Method {
	case http.MethodGet:
	case http.MethodPut:
		name := r.URL.Query().Get("name")
		value, err := s.checkSetting(r.Context(), name, r.URL.Query().Get("value"))
		if err != nil {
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
