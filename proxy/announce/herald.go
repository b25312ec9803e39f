package announce

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"skein.dev/skein/network/neighbor"
)

// herald tells the network which addresses are here: three times when one has come, because a
// packet may be lost and some switches drop one of two that follow each other closely, and then
// now and then, for those that have missed it all.
type herald struct {
	responder *neighbor.Responder
	log       *slog.Logger
	tell      func(netip.Addr) // tells users

	told     map[netip.Addr]announced
	listened []netip.Addr // the addresses of the last Listen
	looked   time.Time    // when that was
}

type announced struct {
	times int
	last  time.Time
}

// Announcements of an address that has just come.
const (
	firstTimes = 3
	firstPause = 1100 * time.Millisecond
)

// listenForHeld has the responder take questions for these addresses, and no others.
func (h *herald) listenForHeld(ctx context.Context, held []netip.Addr) {
	if !slices.Equal(held, h.listened) || len(held) > 0 && time.Since(h.looked) >= repeatEvery {
		if err := h.responder.Listen(held); err != nil {
			h.log.WarnContext(ctx, "cannot announce some addresses", "err", err)
		}
		h.listened, h.looked = held, time.Now()
	}
}

// announceHeld makes the announcements that are due, and returns when to call it again.
func (h *herald) announceHeld(ctx context.Context, held []netip.Addr, may func(netip.Addr) bool) time.Duration {
	told, wait := map[netip.Addr]announced{}, lookEvery
	for _, a := range held {
		was := h.told[a]
		if !may(a) {
			if was.times == 0 {
				wait = soon // the last owner's lease runs out
			}
			told[a] = was
			continue
		}
		if was.times == 0 || was.times < firstTimes && time.Since(was.last) >= firstPause || time.Since(was.last) >= repeatEvery {
			if err := h.responder.Announce(a); err != nil {
				h.log.WarnContext(ctx, "cannot announce an address", "address", a, "err", err)
			}
			if was.times == 0 {
				h.log.InfoContext(ctx, "announcing an address", "address", a)
				h.tell(a)
			}
			was = announced{was.times + 1, time.Now()}
		}
		told[a] = was
	}
	h.told = told
	return wait
}
