package dataplane

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	utilcache "k8s.io/apimachinery/pkg/util/cache"

	"skein.dev/skein/ingress/feed"
)

// How long the daemon is not asked, or told, the same again: requests are not to make it work.
const (
	askAgainAfter    = time.Second
	tellAgainAfter   = 10 * time.Second
	lookUpAgainAfter = 10 * time.Second
)

// daemon asks the daemon what only that knows, one question at a time.
type daemon struct {
	waiting chan question
	recent  *utilcache.Expiring // answers by feed.Question and by name, and true by feed.Trouble
}

type question struct {
	feed.Question

	answer chan bool // has room for it
}

func newDaemon() *daemon {
	return &daemon{waiting: make(chan question, 64), recent: utilcache.NewExpiring()}
}

// askQuestions passes on questions until ctx ends. Without an answer every address is inside.
func (d *daemon) askQuestions(ctx context.Context, to *feed.Channel) {
	for {
		select {
		case <-ctx.Done():
			return
		case q := <-d.waiting:
			var inside bool
			q.answer <- to.Call(0, q.Question, &inside) != nil || inside
		}
	}
}

// tell has the daemon tell the owner of a rule, by an event. It never waits.
func (d *daemon) tell(t feed.Trouble) {
	if _, told := d.recent.Get(t); told {
		return
	}
	select {
	case d.waiting <- question{feed.Question{Trouble: &t}, make(chan bool, 1)}:
		d.recent.Set(t, true, tellAgainAfter)
	default:
	}
}

// leadsInside reports whether a name has an address of the cluster, other than one that a Service only claims.
func (d *daemon) leadsInside(ctx context.Context, host string) bool {
	if inside, known := d.recent.Get(host); known {
		return inside.(bool) // names have nothing else
	}
	all, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	inside := slices.ContainsFunc(all, func(a netip.Addr) bool {
		return errors.Is(d.checkAddress(ctx, feed.Question{Address: a, Granted: true}), feed.ErrInside)
	})
	if err == nil && ctx.Err() == nil {
		d.recent.Set(host, inside, lookUpAgainAfter)
	}
	return inside
}

// checkOutside is the dialCheck for Services of type ExternalName.
func (d *daemon) checkOutside(ctx context.Context, _, address string, _ syscall.RawConn) error {
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		return fmt.Errorf("read address: %w", err)
	}
	return d.checkAddress(ctx, feed.Question{Address: at.Addr()})
}

// confirmOutside asks anew about an address to which a connection has been made: a Service may have claimed it since
// the last answer, and would keep the connection.
func (d *daemon) confirmOutside(ctx context.Context, a netip.Addr) error {
	return d.askAbout(ctx, feed.Question{Address: a})
}

// checkAddress is like askAbout, but a recent answer will do.
func (d *daemon) checkAddress(ctx context.Context, about feed.Question) error {
	if about.Address = about.Address.Unmap().WithZone(""); !about.Address.IsGlobalUnicast() {
		return feed.ErrInside
	}
	switch inside, known := d.recent.Get(about); {
	case !known:
		return d.askAbout(ctx, about)
	case inside.(bool): // questions have nothing else
		return feed.ErrInside
	}
	return nil
}

// askAbout returns feed.ErrInside for an address of the cluster.
func (d *daemon) askAbout(ctx context.Context, about feed.Question) error {
	q := question{about, make(chan bool, 1)}
	for ask := d.waiting; ; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case ask <- q:
			ask = nil
		case inside := <-q.answer:
			if d.recent.Set(about, inside, askAgainAfter); inside {
				return feed.ErrInside
			}
			return nil
		}
	}
}
