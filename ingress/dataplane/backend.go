package dataplane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptrace"
	"slices"
	"strconv"

	"skein.dev/skein/ingress/feed"
)

// errNoEndpoint says that no pod of the service takes requests now.
var errNoEndpoint = errors.New("the service has no ready pods")

// backends asks the pods of services. A pod that takes no connection, or whose machine is dead, is
// passed over for the next one: what is sent to it has not begun.
type backends struct {
	machines deadMachines
	mirrors  *mirrors
	pods     *way
	outside  *way // for Services of type ExternalName
	login    *way // for servers of auth-urls outside the cluster
	daemon   *daemon
}

func newBackends(d *daemon) *backends {
	b := &backends{mirrors: newMirrors(), pods: newWay(nil), outside: newWay(d.checkOutside), login: newWay(d.checkOutside), daemon: d}
	b.login.confirm = d.confirmOutside
	return b
}

// RoundTrip implements http.RoundTripper for requests whose context has their call. The proxy
// closes the request's body: the client may go on to send it long after the pod has begun to answer.
func (b *backends) RoundTrip(r *http.Request) (resp *http.Response, err error) {
	ctx := r.Context()
	c := findCall(ctx)
	if c == nil {
		return nil, errors.New("request without a rule")
	}
	body, cookie := b.mirrors.copyRequest(r, c), c.Options.Cookie
	prefer := func(all []feed.Endpoint) int { return findPod(r, cookie, all) }
	err = b.tryEndpoints(ctx, c, prefer, func(to *way, at feed.Endpoint) (err error) {
		// Before there is a connection another pod may still be asked.
		trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { b.machines.noteCall(ctx, c, at.Machine) }}
		if s := c.silence; s != nil {
			trace.WroteRequest = func(httptrace.WroteRequestInfo) { s.waitForAnswer(s.read) }
		}
		try := r.WithContext(httptrace.WithClientTrace(ctx, trace))
		if body != nil {
			try.Body = io.NopCloser(body) // a transport closes it when it fails
		}
		transport, scheme := to.chooseTransport(c.chooseProtocol(at.Protocol), c.backend.TLS, r.Header.Get("Upgrade") != "")
		try.URL = new(*r.URL)
		try.URL.Scheme, try.URL.Host, c.pod = scheme, at.Address, at.Address
		if resp, err = transport.RoundTrip(try); err == nil && cookie.Name != "" && findPod(r, cookie, []feed.Endpoint{at}) < 0 { //nolint:bodyclose // the proxy does
			resp.Header.Add("Set-Cookie", newCookie(r, cookie, at.Address).String())
		}
		return err // the proxy looks at it
	})
	return resp, err
}

// chooseProtocol returns how a pod is asked, by what its rule and the port of its Service say.
func (c *call) chooseProtocol(port string) string {
	switch rule := c.Options.Protocol; {
	case rule == "GRPC" && port == "HTTPS":
		return "GRPCS"
	case rule == "AUTO_HTTP" && c.visit.Scheme == "https":
		return "HTTPS"
	default:
		return cmp.Or(rule, port)
	}
}

// tryEndpoints calls try with the endpoints of a call's backend, in random order, until it does not
// fail to dial. prefer, if set, may name the one to begin with.
func (b *backends) tryEndpoints(ctx context.Context, c *call, prefer func([]feed.Endpoint) int, try func(*way, feed.Endpoint) error) error {
	key := c.nameBackend(c.backend)
	found, to := c.targets.findEndpoints(key), b.pods
	if found.Outside && key.Host != "" {
		to = b.login
	} else if found.Outside {
		to = b.outside
	}
	all, err := slices.Clone(found.All), errNoEndpoint
	if found.Alias && c.backend.TLS != nil && c.backend.TLS.Lent {
		all, err = nil, feed.ErrLent
	} else if found.Refused != "" {
		err = found.Refused
	}
	rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	b.machines.putSuspectsLast(all) // before prefer: a suspicion ends no session
	if prefer != nil {
		if n := prefer(all); n > 0 {
			all[0], all[n] = all[n], all[0]
		}
	}
	for _, at := range all {
		if b.machines.isDead(at.Machine) {
			continue
		}
		if err = try(to, at); err == nil {
			return nil
		}
		var dial *net.OpError
		if ctx.Err() != nil || !errors.As(err, &dial) || dial.Op != "dial" {
			return err
		}
		if dial.Timeout() && !found.Outside {
			b.daemon.tell(feed.Trouble{Owner: c.Owner, Backend: key, Pod: at.Address})
		}
	}
	if refused, ok := errors.AsType[feed.Refusal](err); ok {
		b.daemon.tell(feed.Trouble{Owner: c.Owner, Backend: key, Refused: refused})
	}
	return fmt.Errorf("%s port %s: %w", c.backend.Service, cmp.Or(c.backend.Port.Name, strconv.Itoa(int(c.backend.Port.Number))), err)
}
