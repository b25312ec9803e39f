package dnsaddon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sync/errgroup"

	"skein.dev/skein/api/sockopt"
)

const (
	maxQuery    = 4096
	maxWaiting  = 2048 // questions per socket that wait for upstream
	answerLimit = 5 * time.Second
	// drainLimit bounds the time for questions that wait for upstream when Run
	// ends.
	drainLimit = time.Second
)

// listeners are the sockets that the server reads from.
type listeners struct {
	udp []*net.UDPConn
	tcp []net.Listener
}

func (s listeners) closeAll() {
	for _, c := range s.udp {
		_ = c.Close()
	}
	for _, l := range s.tcp {
		_ = l.Close()
	}
}

// useInheritedSockets duplicates sockets that another process keeps open.
func useInheritedSockets(files []*os.File) (listeners, error) {
	var s listeners
	for _, f := range files {
		if c, err := net.FilePacketConn(f); err == nil {
			if u, ok := c.(*net.UDPConn); ok {
				s.udp = append(s.udp, u)
				continue
			}
			_ = c.Close()
		}
		l, err := net.FileListener(f)
		if err != nil {
			s.closeAll()
			return listeners{}, fmt.Errorf("use given socket: %w", err)
		}
		s.tcp = append(s.tcp, l)
	}
	return s, nil
}

// openListeners opens the sockets. Each address has several UDP ones: the kernel
// spreads clients among them, so that processors share no lock. The address need
// not be on an interface yet.
func openListeners(ctx context.Context, addrs []netip.Addr, port uint16, count int) (listeners, error) {
	var s listeners
	lc := net.ListenConfig{Control: sockopt.ShareAddress}
	for _, a := range addrs {
		at := netip.AddrPortFrom(a, port).String()
		for range count {
			c, err := lc.ListenPacket(ctx, "udp", at)
			if err != nil {
				s.closeAll()
				return listeners{}, fmt.Errorf("listen on UDP %s: %w", at, err)
			}
			if u, ok := c.(*net.UDPConn); ok {
				s.udp = append(s.udp, u)
			}
		}
		l, err := lc.Listen(ctx, "tcp", at)
		if err != nil {
			s.closeAll()
			return listeners{}, fmt.Errorf("listen on TCP %s: %w", at, err)
		}
		s.tcp = append(s.tcp, l)
	}
	return s, nil
}

// serveAll answers on the sockets until ctx ends, and closes them.
func (d *DNS) serveAll(ctx context.Context, s listeners, answer answerFunc) error {
	g, ctx := errgroup.WithContext(ctx)
	defer s.closeAll()
	for _, c := range s.udp {
		g.Go(func() error { return d.serveUDP(ctx, c, answer) })
	}
	for _, l := range s.tcp {
		g.Go(func() error { return d.serveTCP(ctx, l, answer) })
	}
	return g.Wait()
}

// serveUDP answers on one socket. The reading goroutine itself answers from the
// index and the cache. Questions for upstream get goroutines of their own; if
// too many wait, the question is dropped, and the client asks again.
func (d *DNS) serveUDP(ctx context.Context, c *net.UDPConn, answer answerFunc) error {
	answer = d.countAndRecover(answer)
	// Questions received before ctx ended are still answered.
	asking, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() {
		_ = c.SetReadDeadline(time.Unix(1, 0))
		time.AfterFunc(drainLimit, cancel)
	})()
	var slow errgroup.Group
	slow.SetLimit(maxWaiting)
	defer slow.Wait() //nolint:errcheck // they return none
	in, out := make([]byte, maxQuery), make([]byte, maxQuery)
	for {
		n, from, err := c.ReadFromUDPAddrPort(in)
		if err != nil {
			if ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
				return nil
			}
			continue // an ICMP error from a client
		}
		req := new(dns.Msg)
		if req.Unpack(in[:n]) != nil || req.Response {
			continue
		}
		client := from.Addr().Unmap()
		if m := answer(ctx, req, client, false); m != nil {
			sendUDP(c, from, m, req, out)
			continue
		}
		slow.TryGo(func() error {
			ctx, cancel := context.WithTimeout(asking, answerLimit)
			defer cancel()
			if m := answer(ctx, req, client, true); m != nil {
				sendUDP(c, from, m, req, nil)
			}
			return nil
		})
	}
}

func sendUDP(c *net.UDPConn, to netip.AddrPort, m, req *dns.Msg, buf []byte) {
	fitToTransport(m, req, true)
	b, err := m.PackBuffer(buf)
	if err != nil {
		fail := new(dns.Msg)
		fail.SetRcode(req, dns.RcodeServerFailure)
		if b, err = fail.Pack(); err != nil {
			return
		}
	}
	// If it fails the client misses one answer and asks again.
	_, _ = c.WriteToUDPAddrPort(b, to)
}

// countAndRecover adds metrics to answer, and has a panic fail only its question.
func (d *DNS) countAndRecover(answer answerFunc) answerFunc {
	return func(ctx context.Context, req *dns.Msg, client netip.Addr, wait bool) (m *dns.Msg) {
		began := time.Now()
		defer func() {
			if m != nil {
				d.counts.countAnswer(req, m, began)
			}
		}()
		defer func() {
			if r := recover(); r != nil {
				d.log.ErrorContext(ctx, "panic while answering a query", "question", req.Question, "panic", r)
				m = new(dns.Msg)
				m.SetRcode(req, dns.RcodeServerFailure)
			}
		}()
		return answer(ctx, req, client, wait)
	}
}

// serveTCP answers on one listener.
func (d *DNS) serveTCP(ctx context.Context, l net.Listener, answer answerFunc) error {
	answer = d.countAndRecover(answer)
	handler := dns.HandlerFunc(func(w dns.ResponseWriter, req *dns.Msg) {
		ctx, cancel := context.WithTimeout(ctx, answerLimit)
		defer cancel()
		client, _ := netip.ParseAddrPort(w.RemoteAddr().String())
		m := answer(ctx, req, client.Addr().Unmap(), true)
		if m == nil {
			_ = w.Close() // it is to get no answer
			return
		}
		fitToTransport(m, req, false)
		_ = w.WriteMsg(m) // the client may be gone
	})
	srv := &dns.Server{Listener: d.cfg.Limit(l), Net: "tcp", Handler: handler}
	done := make(chan struct{})
	started := make(chan struct{})
	srv.NotifyStartedFunc = func() { close(started) }
	go func() {
		defer close(done)
		<-ctx.Done()
		<-started
		end, cancel := context.WithTimeout(context.WithoutCancel(ctx), answerLimit)
		defer cancel()
		_ = srv.ShutdownContext(end)
	}()
	err := srv.ActivateAndServe()
	if ctx.Err() != nil {
		<-done
		return nil //nolint:nilerr // it was shut down because ctx has ended
	}
	return fmt.Errorf("serve DNS over TCP on %s: %w", l.Addr(), err)
}
