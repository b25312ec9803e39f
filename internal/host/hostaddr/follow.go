package hostaddr

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
)

// Config says which addresses [Follow] watches.
type Config struct {
	Own    []netip.Addr        // by which the peer goes
	Pods   []netip.Prefix      // the cluster's pod ranges
	Others func() []netip.Addr // at which the other peers were last dialed
	Log    *slog.Logger
}

// addressPause is for how long addresses must have been others before the
// peer believes it: a renewed lease takes them away for a moment.
const addressPause = 10 * time.Second

// errAddresses ends the daemon, which the guard starts anew: nearly every part
// knows the machine's addresses, certificates included, and containers do not
// mind.
var errAddresses = errors.New("the machine's addresses have changed")

// Follow runs until ctx ends, or fails when the machine has lost one of the addresses that the peer goes by.
func Follow(ctx context.Context, c Config) error {
	var away moveDetector
	hear := func(ctx context.Context) <-chan struct{} { return hearAddresses(ctx, c.Log) }
	return followChanges(ctx, hear, func() (time.Duration, error) {
		machine, err := List()
		if err != nil {
			return 0, nil //nolint:nilerr // it is looked at again
		}
		seeds := c.Others()
		now, err := Find(seeds...)
		if err != nil {
			return 0, nil //nolint:nilerr // likewise
		}
		used := selectUsed(c.Own, c.Pods, seeds)
		again, gone := away.confirmMove(!slices.Equal(c.Own, now) && HasMoved(used, now, machine), time.Now())
		if gone {
			return 0, fmt.Errorf("%w: %v instead of %v", errAddresses, now, c.Own)
		}
		return again, nil
	})
}

// Without any news the addresses are looked at once in addressLook; news that
// have ended are asked for anew after hearPause.
const (
	addressLook = time.Minute
	hearPause   = time.Second
)

// followChanges looks whenever there are news, when look says so, and now and
// then, until ctx ends or look fails. hear returns the channel of news, which is
// closed when some were lost, or nil when there are none to be had.
func followChanges(ctx context.Context, hear func(context.Context) <-chan struct{}, look func() (again time.Duration, err error)) error {
	timer := time.NewTimer(0) // what changed before we listened
	defer timer.Stop()
	var news <-chan struct{}
	for {
		select {
		case <-ctx.Done():
			return nil
		case _, ok := <-news:
			if !ok {
				news = nil
				timer.Reset(hearPause)
				continue
			}
		case <-timer.C:
			if news == nil {
				news = hear(ctx)
			}
		}
		again, err := look()
		if err != nil {
			return err
		}
		if again <= 0 {
			again = addressLook
		}
		timer.Reset(again)
	}
}

// hearAddresses tells of address changes until ctx ends or the kernel had more
// to say than was read in time, as when many pods start at once.
func hearAddresses(ctx context.Context, log *slog.Logger) <-chan struct{} {
	updates, done := make(chan netlink.AddrUpdate), make(chan struct{})
	err := netlink.AddrSubscribeWithOptions(updates, done, netlink.AddrSubscribeOptions{
		ErrorCallback: func(err error) { log.DebugContext(ctx, "netlink messages about addresses were lost", "err", err) },
	})
	if err != nil {
		log.DebugContext(ctx, "cannot subscribe to address changes, checking once a minute", "err", err)
		return nil
	}
	release := context.AfterFunc(ctx, func() { close(done) })
	news := make(chan struct{}, 1)
	go func() {
		defer close(news)
		for range updates {
			select {
			case news <- struct{}{}:
			default:
			}
		}
		if release() {
			close(done) // the socket is still open
		}
	}()
	return news
}

// moveDetector confirms that the machine has other addresses for good: since is when
// they were first found to differ, zero while they do not. Changes of pods' addresses
// meanwhile do not make it begin anew.
type moveDetector struct{ since time.Time }

// confirmMove takes whether the addresses differ now, and returns when to look again,
// or that the move is confirmed.
func (a *moveDetector) confirmMove(away bool, now time.Time) (again time.Duration, gone bool) {
	switch {
	case !away:
		a.since = time.Time{}
		return 0, false
	case a.since.IsZero():
		a.since = now
	}
	left := addressPause - now.Sub(a.since)
	return left, left <= 0
}

// HasMoved reports whether a peer with the addresses was must take those in now: when one of
// its addresses has left the machine and there are others to go by. A machine
// that gets one more stays where it is, and one that has none waits.
func HasMoved(was, now, machine []netip.Addr) bool {
	lost := slices.ContainsFunc(was, func(a netip.Addr) bool { return !slices.Contains(machine, a) })
	return lost && len(now) > 0 && !slices.Equal(was, now)
}

// selectUsed returns those of a peer's addresses that the cluster depends on: the first, by which it
// is dialed, and those of a family that the pods have or that other peers are dialed by. The IPv6
// address of a machine in an IPv4 cluster may change, as it does with a home's prefix.
func selectUsed(own []netip.Addr, pods []netip.Prefix, others []netip.Addr) (used []netip.Addr) {
	for i, a := range own {
		if i == 0 || FindOfFamily(others, a).IsValid() || slices.ContainsFunc(pods, func(p netip.Prefix) bool { return p.Addr().Is4() == a.Is4() }) {
			used = append(used, a)
		}
	}
	return used
}
