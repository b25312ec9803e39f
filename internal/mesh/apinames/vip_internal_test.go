package apinames

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"skein.dev/skein/apiserver/storage/memstore"
	"skein.dev/skein/internal/host/datadir"
)

type renewals struct{ count atomic.Int32 }

func (r *renewals) RenewDue(context.Context) error {
	r.count.Add(1)
	return nil
}

func TestThePeerFollowsTheVirtualAddressAndLetsGoOfIt(t *testing.T) {
	dir, vip := t.TempDir(), netip.MustParseAddr("198.51.100.9")
	synctest.Test(t, func(t *testing.T) {
		s, certs := memstore.New(), &renewals{}
		for _, flag := range []string{vip.String(), "198.51.100.10"} { // only the first counts
			if err := RecordFirstVIP(t.Context(), s, flag); err != nil {
				t.Fatal(err)
			}
		}
		var proxied []netip.Addr
		k := VIPKeeper{
			Store: s, Own: datadir.NewOwn(dir, &datadir.Record{}), Certificates: certs, Log: slog.New(slog.DiscardHandler),
			Proxy: func(a netip.Addr) { proxied = append(proxied, a) }, Wake: func() {},
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := k.Run(ctx); err != nil || certs.count.Load() != 1 || !slices.Equal(proxied, []netip.Addr{vip, {}}) {
			t.Errorf("got %v after %d renewals; the kernel was told %v", err, certs.count.Load(), proxied)
		}
	})
	if r, err := datadir.LoadRecord(dir); err != nil || r.VIP != vip {
		t.Errorf("saved %+v, %v", r, err)
	}
}
