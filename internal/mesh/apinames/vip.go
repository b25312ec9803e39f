package apinames

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"skein.dev/skein/api/setting"
	"skein.dev/skein/api/status"
	"skein.dev/skein/api/store"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/hostaddr"
	"skein.dev/skein/internal/mesh/storewatch"
	"skein.dev/skein/proxy/announce"
)

// CheckVIP refuses a virtual address that is in one of the cluster's ranges, is a machine's, or is
// of a family that none has.
func CheckVIP(vip netip.Addr, ranges []netip.Prefix, machines map[string][]netip.Addr) error {
	for _, r := range ranges {
		if r.Contains(vip) {
			return fmt.Errorf("it is in %s, the cluster's own range for pods or Services", r)
		}
	}
	reached := false
	for name, addresses := range machines {
		if slices.Contains(addresses, vip) {
			return fmt.Errorf("it is the address of %s", name)
		}
		reached = reached || hostaddr.FindOfFamily(addresses, vip).IsValid()
	}
	if !reached {
		return errors.New("no peer has an address of that IP family")
	}
	return nil
}

// RecordFirstVIP makes the first peer's --vip the mesh's setting, unless that was ever set.
func RecordFirstVIP(ctx context.Context, s store.Store, vip string) error {
	key := setting.Key(setting.VIP)
	if vip == "" || s.Local().Get(key) != nil {
		return nil
	}
	_, err := s.Propose(ctx, store.Txn{Compare: []store.Compare{{Key: key}}, Ops: []store.Op{{Key: key, Value: []byte(vip)}}})
	return err
}

// Renewer has this peer's certificates.
type Renewer interface {
	// RenewDue issues those again that lack a name of the peer's record.
	RenewDue(context.Context) error
}

// VIPKeeper has this peer's certificate and kernel follow the setting vip.
type VIPKeeper struct {
	Store        store.Store
	Own          *datadir.Own
	Certificates Renewer
	// Proxy leads connections to the address to this peer's own API; the zero value ends that.
	Proxy func(netip.Addr)
	// Wake has the announcer look at the setting again.
	Wake func()
	Log  *slog.Logger
}

// Run has this peer ready to answer at the virtual address of the API, whichever that is,
// until ctx ends. Whether it does answer the announcer decides.
func (k VIPKeeper) Run(ctx context.Context) error {
	changed, stop := storewatch.Start(ctx, k.Store, setting.Key(setting.VIP))
	defer stop()
	defer k.Proxy(netip.Addr{}) // while the daemon is away, programs of this machine must get to another
	var retry <-chan time.Time  // nil unless the certificate is out of date
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-retry:
		}
		vip := setting.FindVIP(k.Store.Local())
		var err error
		if k.saveVIP(ctx, vip) || vip.IsValid() || retry != nil {
			err = k.Certificates.RenewDue(ctx)
		}
		k.Proxy(vip)
		k.Wake()
		if err != nil && retry == nil { // to return it would close the address while the announcer answers for it
			k.Log.ErrorContext(ctx, "cannot renew the API's certificate for its virtual address, trying again", "err", err)
		}
		if retry = nil; err != nil {
			retry = time.After(certifyAgain)
		}
	}
}

// certifyAgain is the pause after a failure to put the virtual address into the certificate.
const certifyAgain = 5 * time.Second

// saveVIP puts the address into the record, from which certificates are made and by which the next
// start knows it before it has a store. It reports whether that had another.
func (k VIPKeeper) saveVIP(ctx context.Context, vip netip.Addr) bool {
	if k.Own.Read().VIP == vip {
		return false
	}
	k.Own.Set(func(r *datadir.Record) { r.VIP = vip })
	if err := k.Own.Save(); err != nil { // the next start finds it in the store
		k.Log.WarnContext(ctx, "cannot save the API's virtual address", "err", err)
	}
	return true
}

// DescribeVIP returns the virtual address of the API and who answers there, nil if there is none.
func DescribeVIP(v store.View, port int) *status.VIP {
	vip := setting.FindVIP(v)
	if !vip.IsValid() {
		return nil
	}
	return &status.VIP{Address: netip.AddrPortFrom(vip, uint16(port)).String(), Peer: string(announce.FindOwner(v, vip))}
}
