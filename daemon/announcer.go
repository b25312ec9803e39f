package daemon

import (
	"context"

	"skein.dev/skein/proxy/announce"
)

// makeAnnouncer makes what answers for addresses of pools and for that of the API. Only full
// peers do: who answers is a record of the store, and each lease a read of it. One without an engine
// answers for nothing, but may lead the store, and must then find the owners that are lost.
func (p *peer) makeAnnouncer(ctx context.Context) error {
	kit, err := p.newKits().makeKit(ctx, p.eventSource("announcer"), "system:skein-announcer")
	if err != nil {
		return err
	}
	p.announcer, err = announce.New(announce.Config{Kit: kit, Store: p.store, View: p.pool, Own: p.Addresses, Contacts: p.store.LastContacts})
	return err
}
