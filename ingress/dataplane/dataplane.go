// Package dataplane takes requests and connections from outside, and passes them to pods.
//
// Its invariant: its sockets and all that it knows of the cluster come from the daemon, by package feed. It
// has no access to the API, and needs no privilege.
package dataplane

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"

	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/ingress/feed"
	"skein.dev/skein/ingress/gateway"
	"skein.dev/skein/ingress/route"
)

// Config configures [Serve]. The zero value has no bounds and no log.
type Config struct {
	// Limit bounds the connections that are accepted.
	Limit func(net.Listener) net.Listener
	// Admit bounds, together, requests of HTTP/2 and connections that are passed on. To make room it
	// closes the connection of one that has not left yet. AdmitFlow does so for the clients of all UDP ports.
	Admit, AdmitFlow func(net.Conn) (leave func())
	Log              *slog.Logger
}

// server is one life of the data plane.
type server struct {
	cfg      Config
	log      *slog.Logger
	handler  *handler
	backends *backends
	certs    *certificates
	secrets  atomic.Pointer[map[feed.Key]gateway.Object] // objects, once their ports are served
	running  sync.WaitGroup                              // of sockets

	// The fields below are Serve's. The maps of objects and targets are replaced, never changed.
	objects      map[feed.Key]gateway.Object
	reader       feed.Reader                  // on objects
	tables       map[types.UID]*route.Table   // of Ingresses, by class
	settings     map[types.UID]route.Settings // likewise
	gatewayPorts map[feed.PortKey]servedPort  // of the Gateway API, without targets
	targets      targets
	loads        loads
	sockets      map[feed.PortKey]*socket
}

// Serve carries out the orders on a channel, whose file it closes, until the daemon closes that. Requests
// that have begun then have a moment to finish; none if ctx ends.
func Serve(ctx context.Context, channel *os.File, c Config) error {
	orders, err := feed.OpenChannel(channel)
	if err != nil {
		return err
	}
	var helpers sync.WaitGroup
	defer helpers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, orders.Close)
	files, err := orders.Receive(&feed.Hello{})
	if err != nil {
		return err
	}
	questions, err := feed.OpenChannel(files[0])
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, questions.Close)
	s, err := newServer(c)
	if err != nil {
		return err
	}
	helpers.Go(func() { s.backends.daemon.askQuestions(ctx, questions) })
	helpers.Go(func() { s.backends.mirrors.sendCopies(ctx, s.backends) })
	if len(files) > 1 {
		defer files[1].Close()
		lines := &lineQueue{lines: make(chan []byte, maxLines)}
		s.handler.accessLog = slog.New(slog.NewJSONHandler(lines, nil))
		go lines.writeLines(ctx, files[1], s.log) // it is not waited for: the daemon's disk may hang
	}
	err = s.followOrders(ctx, orders)
	orders.Close() // of a failure the daemon learns at once
	if errors.Is(err, io.EOF) || errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET) || ctx.Err() != nil {
		err = nil // the daemon has closed the channel
	}
	for _, sock := range s.sockets {
		sock.close()
	}
	s.running.Wait()
	return err
}

func newServer(c Config) (*server, error) {
	for _, admit := range []*func(net.Conn) func(){&c.Admit, &c.AdmitFlow} {
		if *admit == nil {
			*admit = func(net.Conn) func() { return func() {} }
		}
	}
	fallback, err := newFallback()
	if err != nil {
		return nil, err
	}
	s := &server{
		cfg: c, log: cmp.Or(c.Log, slog.New(slog.DiscardHandler)), backends: newBackends(newDaemon()),
		objects: map[feed.Key]gateway.Object{}, targets: targets{}, sockets: map[feed.PortKey]*socket{},
	}
	s.reader.Find = func(key feed.Key) gateway.Object { return s.objects[key] }
	s.certs = &certificates{secrets: &feed.Reader{Find: func(key feed.Key) gateway.Object { return (*s.secrets.Load())[key] }}, fallback: fallback, log: s.log}
	s.handler = newHandler(s.backends, s.certs, newRequestCounts(), s.log)
	return s, nil
}

// followOrders answers the daemon's hello, and then each order when it has been carried out.
func (s *server) followOrders(ctx context.Context, orders *feed.Channel) error {
	for answer := any(feed.Receipt{}); ; {
		if err := orders.Send(answer); err != nil {
			return err
		}
		var o feed.Order
		files, err := orders.Receive(&o)
		switch answer = (feed.Receipt{}); {
		case err != nil, o.Ping:
		case o.Gather:
			answer = s.gatherMetrics()
		default:
			err = s.carryOut(ctx, o, files)
		}
		if err != nil {
			return err
		}
	}
}
