package daemon

import (
	"context"

	"skein.dev/skein/proxy/announce"
)

// newAnnouncer makes what answers for addresses of pools and for that of the API. Only full
// peers do: who answers is a record of the store, and each lease a read of it. One without an engine
// answers for nothing, but may lead the store, and must then find the owners that are lost.
func newAnnouncer(ctx context.Context, cp *controlPlane) (*announce.Announcer, error) {
	kit, err := cp.newKits().makeKit(ctx, cp.eventSource("announcer"), "system:skein-announcer")
	if err != nil {
		return nil, err
	}
	return announce.New(announce.Config{Kit: kit, Store: cp.store, View: cp.pool, Own: cp.Addresses, Contacts: cp.store.LastContacts})
}
