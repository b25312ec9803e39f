// Package dnsaddon is the cluster's DNS server. Each peer runs one on its own
// replica. It follows the Kubernetes DNS specification 1.1 for the cluster's
// domain and forwards all other questions to upstream resolvers, with a cache.
//
// Its invariant: an answer comes from one consistent state of a service, which
// readers use without locks. Until the index is filled, questions for the
// cluster's names fail with SERVFAIL and never with NXDOMAIN.
package dnsaddon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"

	"github.com/miekg/dns"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/clusterset"
	"skein.dev/skein/api/component"
	"skein.dev/skein/api/member"
)

// Config configures the DNS add-on. Kit is required, and either Addresses or
// Given.
type Config struct {
	Kit component.Kit
	// Domain is the cluster's domain; default cluster.local.
	Domain string
	// Addresses are the cluster DNS addresses. They need not be on an
	// interface yet when Run begins (network.Config.Local puts them there).
	Addresses []netip.Addr
	// PodRanges are the cluster's ranges for pods. If they are not private, questions from there
	// are forwarded all the same.
	PodRanges []netip.Prefix
	// Outside says which other machines are answered.
	Outside Outside
	// Port is 53 by default.
	Port uint16
	// Sockets is the number of UDP sockets for each address; default 8.
	Sockets int
	// Given are open UDP and TCP sockets of a process that outlives this one. If
	// there are any, no others are opened, and they stay open after Run.
	Given []*os.File
	// Limit bounds the TCP connections that are accepted; nil means no bound.
	Limit func(net.Listener) net.Listener
	// LimitMetrics bounds the clients of Metrics; nil: nothing does.
	LimitMetrics func(net.Listener) net.Listener
	// Relieve, if set, stops another process that may be answering on the same
	// sockets. Run reads from them only once the index is filled, and calls
	// Relieve then. It may block until ctx ends.
	Relieve func(ctx context.Context)
	// Upstream are the resolvers for names outside. By default they are
	// read from ResolvConf (default /etc/resolv.conf), again when it changes.
	Upstream   []netip.AddrPort
	ResolvConf string
	// View has the health of the peers; nil: all are alive.
	View member.View
	// TTL of the cluster's records in seconds; default 5.
	TTL uint32
	// Metrics is the address of the Prometheus endpoint, like ":9153"; empty:
	// none.
	Metrics string
	// CacheEntries bounds the number of cached upstream answers; default 16384.
	CacheEntries int
}

// DNS is the DNS server of one peer.
type DNS struct {
	cfg      Config
	log      *slog.Logger
	resolver *resolver
	feeder   *indexFeeder
	counts   *requestMetrics
}

// New registers with the Kit's informers; it opens no socket.
func New(c Config) (*DNS, error) {
	if c.Kit.Informers == nil {
		return nil, errors.New("dns: Kit.Informers is needed")
	}
	if len(c.Addresses) == 0 && len(c.Given) == 0 {
		return nil, errors.New("dns: no address to listen on")
	}
	c.setDefaults()
	d := &DNS{cfg: c, log: c.Kit.Log, counts: newRequestMetrics()}
	x := &index{}
	d.resolver = &resolver{
		zone:    &zone{domain: c.Domain, ttl: c.TTL, servers: c.Addresses, index: x},
		imports: &zone{domain: clusterset.Domain, ttl: c.TTL, servers: c.Addresses, index: &index{}, ofImports: true},
		forward: newForwarder(c.CacheEntries),
	}
	d.resolver.forward.counts = d.counts
	d.resolver.own, d.resolver.podRanges = c.Addresses, c.PodRanges
	if len(c.Upstream) > 0 {
		d.resolver.fixed = c.Upstream
		d.resolver.forward.setServers(c.Upstream)
	} else {
		d.resolver.path = c.ResolvConf
	}
	var err error
	if d.feeder, err = newFeeder(c, x, d.resolver.imports.index, d.resolver.applyCorefile); err != nil {
		return nil, err
	}
	return d, nil
}

func (c *Config) setDefaults() {
	if c.Kit.Log == nil {
		c.Kit.Log = slog.New(slog.DiscardHandler)
	}
	if c.Limit == nil {
		c.Limit = func(l net.Listener) net.Listener { return l }
	}
	if c.Domain == "" {
		c.Domain = "cluster.local"
	}
	c.Domain = strings.ToLower(dns.Fqdn(c.Domain))
	if c.Port == 0 {
		c.Port = 53
	}
	if c.Sockets == 0 {
		c.Sockets = 8
	}
	if c.ResolvConf == "" {
		c.ResolvConf = "/etc/resolv.conf"
	}
	if c.TTL == 0 {
		c.TTL = 5
	}
	if c.CacheEntries == 0 {
		c.CacheEntries = 16384
	}
}

// ConfigMaps returns those that configure the server, read-only. A server whose informers have them answers alike.
func (d *DNS) ConfigMaps() []*corev1.ConfigMap { return d.feeder.config.listConfigMaps() }

// Reconfigured has a value after a change of [DNS.ConfigMaps] has taken effect. It is for one receiver.
func (d *DNS) Reconfigured() <-chan struct{} { return d.feeder.config.applied }

// Run answers questions until ctx ends. It returns an error if it cannot listen.
func (d *DNS) Run(ctx context.Context) error {
	var s listeners
	var err error
	filled := make(chan struct{})
	if len(d.cfg.Given) > 0 {
		s, err = useInheritedSockets(d.cfg.Given)
	} else {
		s, err = openListeners(ctx, d.cfg.Addresses, d.cfg.Port, d.cfg.Sockets)
	}
	if err != nil {
		return fmt.Errorf("dns: %w", err)
	}
	if d.cfg.Relieve == nil {
		close(filled) // no other process answers: SERVFAIL is better than a timeout
	}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		select {
		case <-ctx.Done():
			s.closeAll()
			return nil
		case <-filled:
		}
		return d.serveAll(ctx, s, d.resolver.answerQuery)
	})
	begin := sync.OnceFunc(func() {
		if d.cfg.Relieve != nil {
			close(filled)
			g.Go(func() error { d.cfg.Relieve(ctx); return nil })
		}
	})
	g.Go(func() error { d.serveOutside(ctx); return nil })
	g.Go(func() error { d.serveMetrics(ctx); return nil })
	g.Go(func() error {
		if !cache.WaitForCacheSync(ctx.Done(), d.feeder.synced...) {
			return nil
		}
		return d.feeder.run(ctx, func() {
			if !d.resolver.indexFilled.Swap(true) {
				d.log.InfoContext(ctx, "serving cluster dns", "domain", d.cfg.Domain, "addresses", d.cfg.Addresses)
			}
			begin()
		})
	})
	return g.Wait()
}
