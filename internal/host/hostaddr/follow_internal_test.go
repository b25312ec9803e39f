package hostaddr

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vishvananda/netlink"

	"skein.dev/skein/network/nstest"
)

// On a busy node addresses of pods come and go all the time: that neither puts
// off the end nor brings it about.
func TestAPeerMovesOnceItsAddressesHaveBeenAwayForAWhile(t *testing.T) {
	var a moveDetector
	now := time.Date(2026, 11, 1, 12, 0, 0, 0, time.UTC)
	if again, gone := a.confirmMove(true, now); again != addressPause || gone {
		t.Errorf("at once: again %v, gone %v", again, gone)
	}
	for range 9 {
		now = now.Add(addressPause / 10)
		if _, gone := a.confirmMove(true, now); gone {
			t.Fatal("gone too early")
		}
	}
	if again, gone := a.confirmMove(true, now.Add(addressPause/10)); !gone {
		t.Errorf("still waits, for %v, although each look found them away", again)
	}
	if _, gone := a.confirmMove(false, now); gone {
		t.Error("gone although they are back")
	}
	if _, gone := a.confirmMove(true, now.Add(time.Hour)); gone {
		t.Error("an absence before counts")
	}
}

func TestAPeerMovesOnlyWhenItHasLostAnAddressAndHasAnother(t *testing.T) {
	addrs := func(texts ...string) []netip.Addr {
		var out []netip.Addr
		for _, s := range texts {
			out = append(out, netip.MustParseAddr(s))
		}
		return out
	}
	for _, c := range []struct {
		rule              string
		was, now, machine []netip.Addr
		want              bool
	}{
		{rule: "nothing changed", was: addrs("192.0.2.1"), now: addrs("192.0.2.1"), machine: addrs("127.0.0.1", "192.0.2.1")},
		{rule: "another address", was: addrs("192.0.2.1"), now: addrs("192.0.2.9"), machine: addrs("127.0.0.1", "192.0.2.9"), want: true},
		{rule: "one more, even before the old one", was: addrs("192.0.2.1"), now: addrs("192.0.2.0"), machine: addrs("192.0.2.0", "192.0.2.1")},
		{rule: "one of two families went", was: addrs("192.0.2.1", "2001:db8::1"), now: addrs("192.0.2.1"), machine: addrs("192.0.2.1"), want: true},
		{rule: "none is left: wait", was: addrs("192.0.2.1"), machine: addrs("127.0.0.1")},
	} {
		if got := HasMoved(c.was, c.now, c.machine); got != c.want {
			t.Errorf("%s: %v, want %v", c.rule, got, c.want)
		}
	}
}

func TestEverybodyOnASubnet(t *testing.T) {
	t.Parallel()
	for at, want := range map[string]string{
		"198.18.0.11/24": "198.18.0.255", "10.1.2.3/20": "10.1.15.255", "10.0.0.1/32": "invalid IP", "fd00::1/64": "ff02::1%eth0",
	} {
		if got, _ := broadcastOf(netip.MustParsePrefix(at), "eth0"); got.String() != want {
			t.Errorf("%s: got %s, want %s", at, got, want)
		}
	}
}

// lossyKernel has no news to offer when it is asked for the second time.
type lossyKernel struct {
	asked atomic.Int32
	news  [4]chan struct{} // by how often it was asked
}

func (k *lossyKernel) hear(context.Context) <-chan struct{} { return k.news[k.asked.Add(1)] }

func TestAPeerHearsOfItsAddressesAgainAfterNewsWereLost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		k := lossyKernel{news: [4]chan struct{}{1: make(chan struct{}), 3: make(chan struct{})}}
		var looks atomic.Int32
		var moved atomic.Bool
		ended := make(chan error, 1)
		go func() {
			ended <- followChanges(t.Context(), k.hear, func() (time.Duration, error) {
				looks.Add(1)
				if moved.Load() {
					return 0, errAddresses
				}
				return 0, nil
			})
		}()
		synctest.Wait()
		close(k.news[1])
		time.Sleep(hearPause)
		synctest.Wait()
		if k.asked.Load() != 2 || looks.Load() != 2 {
			t.Errorf("after the loss: asked %d times, looked %d times, want 2", k.asked.Load(), looks.Load())
		}
		time.Sleep(addressLook)
		synctest.Wait()
		if k.asked.Load() != 3 || looks.Load() != 3 {
			t.Errorf("without news: asked %d times, looked %d times, want 3", k.asked.Load(), looks.Load())
		}
		moved.Store(true)
		k.news[3] <- struct{}{}
		if err := <-ended; !errors.Is(err, errAddresses) {
			t.Error(err)
		}
	})
}

func TestTheKernelsNewsOfAddressesAreHeard(t *testing.T) {
	machine := nstest.New(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var news <-chan struct{}
	machine.Do(t, func() error {
		news = hearAddresses(ctx, slog.New(slog.DiscardHandler))
		lo, err := netlink.LinkByName("lo")
		if err != nil {
			return err
		}
		return netlink.AddrAdd(lo, &netlink.Addr{IPNet: &net.IPNet{IP: net.IPv4(192, 0, 2, 1), Mask: net.CIDRMask(32, 32)}})
	})
	if _, ok := <-news; !ok {
		t.Error("the news have ended before the first")
	}
	cancel()
	for range news { // they end with ctx
	}
}
