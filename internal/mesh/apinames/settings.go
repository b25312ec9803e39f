package apinames

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"

	"skein.dev/skein/api/addresspool"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/api/store"
	"skein.dev/skein/internal/mesh/roster"
)

// SettingServer reads and changes the settings of the mesh, at setting.Path.
type SettingServer struct {
	Store  store.Store
	Peers  roster.Client
	Client kubernetes.Interface
	// ListPeers returns the records as this replica has them.
	ListPeers func() []*v1alpha1.Peer
	// Ranges are the cluster's, for pods and for Services.
	Ranges []netip.Prefix
}

// checkSetting returns a value as it is stored. It refuses one that the setting cannot have, or not in this mesh.
func (s SettingServer) checkSetting(ctx context.Context, name, value string) (_ string, err error) {
	if err := setting.Check(name, value); err != nil || value == setting.None {
		return value, err
	}
	switch name {
	case setting.VIP:
		vip, _ := setting.ParseVIP(value) // it was checked above
		err = s.checkVIPIsFree(ctx, vip)
	case setting.TLSSAN:
		sans, _ := setting.ParseSANs(value) // likewise
		value, err = sans.String(), checkSANsAreFree(ctx, s.Peers, sans)
	}
	if err != nil {
		return "", fmt.Errorf("setting %s %q: %w", name, value, err)
	}
	return value, nil
}

// ServeHTTP implements http.Handler, behind authorization.
func (s SettingServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch r.Method {
	case http.MethodGet:
	case http.MethodPut:
		name := r.URL.Query().Get("name")
		value, err := s.checkSetting(r.Context(), name, r.URL.Query().Get("value"))
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		if _, err := s.Store.Propose(r.Context(), store.Txn{Ops: []store.Op{{Key: setting.Key(name), Value: []byte(value)}}}); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
	default:
		http.Error(w, "only GET and PUT are allowed", http.StatusMethodNotAllowed)
		return
	}
	view, err := s.Store.Current(r.Context())
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(setting.Read(view)) // the client has gone
}

// checkVIPIsFree refuses a virtual address that is somebody's. The other way round it is
// admission's to refuse.
func (s SettingServer) checkVIPIsFree(ctx context.Context, vip netip.Addr) error {
	machines, ranges := map[string][]netip.Addr{}, slices.Clone(s.Ranges)
	for _, one := range s.ListPeers() {
		machines[one.Name] = roster.ParseAddrs(one.Spec.Addresses)
	}
	more, err := s.Client.NetworkingV1().ServiceCIDRs().List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list Service CIDRs: %w", err)
	}
	for _, r := range more.Items {
		ranges = append(ranges, roster.ParseValidPrefixes(r.Spec.CIDRs)...)
	}
	if err := CheckVIP(vip, ranges, machines); err != nil {
		return err
	}
	var pools v1alpha1.AddressPoolList
	raw, err := s.Client.Discovery().RESTClient().Get().AbsPath("apis", v1alpha1.SchemeGroupVersion.String(), "addresspools").SetHeader("Accept", runtime.ContentTypeJSON).DoRaw(ctx)
	if err == nil {
		err = json.Unmarshal(raw, &pools)
	}
	if err != nil {
		return fmt.Errorf("list address pools: %w", err)
	}
	for i := range pools.Items {
		if pool, ok := addresspool.Find(addresspool.Read([]*v1alpha1.AddressPool{&pools.Items[i]}), vip); ok {
			return fmt.Errorf("it belongs to the address pool %s", pool.Name)
		}
	}
	services, err := s.Client.CoreV1().Services(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list services: %w", err)
	}
	for i := range services.Items {
		if svc := &services.Items[i]; slices.Contains(addresspool.ExternalAddresses(svc), vip) {
			return fmt.Errorf("the Service %s/%s uses it", svc.Namespace, svc.Name)
		}
	}
	return nil
}
