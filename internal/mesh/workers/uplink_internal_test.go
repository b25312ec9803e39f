package workers

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"skein.dev/skein/link/presence"
)

func TestAWorkerThatKeepsChangingItsUplinkIsRecordedOnceAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour+2*time.Minute)
		defer cancel()
		told, last := make(chan presence.Uplink, 1), presence.Uplink{MTU: 1280}
		go func() {
			for range 3600 {
				last.MTU++
				putLatest(told, last)
				time.Sleep(time.Second)
			}
		}()
		calls, recorded := 0, presence.Uplink{}
		paceUplinks(ctx, told, func(u presence.Uplink) bool {
			calls, recorded = calls+1, u
			return calls > 3 // there is no quorum at first
		})
		if want := int32(1280 + 3600); calls > 70 || recorded.MTU != want {
			t.Errorf("%d attempts in an hour, the last with MTU %d; want at most 70, and %d", calls, recorded.MTU, want)
		}
	})
}
