package clusterset

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"slices"
	"time"

	api "skein.dev/skein/api/clusterset"
	"skein.dev/skein/api/sleep"
)

const maxRequest = 64 << 10

// ServeHTTP implements http.Handler for api.Path and all below it, behind authorization.
func (k *Links) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var reply any
	var err error
	switch ctx := r.Context(); r.Method + " " + r.URL.Path {
	case "GET " + api.Path:
	case "POST " + api.Path:
		_, err = serveJSON(r, func(a api.Addition) (any, error) { return nil, k.addLink(ctx, a) })
	case "DELETE " + api.Path:
		err = k.removeLink(ctx, r.URL.Query().Get("name"))
	case "POST " + api.TokenPath:
		reply, err = serveJSON(r, func(i api.Invitation) (any, error) { return k.inviteMesh(ctx, i) })
	case "POST " + api.ResumePath:
		err = k.changeRecord(ctx, func(r *record) error { r.Incarnation = k.cfg.Incarnations()[0]; return nil })
	case "POST " + api.UserPath:
		reply, err = serveJSON(r, func(u api.UserRequest) (any, error) { return k.requestUser(ctx, u) })
	default:
		http.Error(w, "there is no such method or path for links", http.StatusMethodNotAllowed)
		return
	}
	if _, refused := errors.AsType[refusal](err); refused {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	if reply == nil {
		reply = k.Describe()
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(reply) // the client has gone
}

func serveJSON[T any](r *http.Request, serve func(T) (any, error)) (any, error) {
	var request T
	if err := json.NewDecoder(io.LimitReader(r.Body, maxRequest)).Decode(&request); err != nil {
		return nil, refusal{fmt.Errorf("decode request: %w", err)}
	}
	return serve(request)
}

// listUsedRanges returns the addresses that must not be routed to another mesh.
func (k *Links) listUsedRanges() []netip.Prefix {
	used := slices.Concat(k.cfg.PodRanges, k.cfg.ServiceRanges)
	for _, p := range k.cfg.View.Peers() {
		for _, a := range p.Addresses {
			used = append(used, netip.PrefixFrom(a, a.BitLen()))
		}
	}
	return used
}

var errSuspended = errors.New("this cluster was restored from a backup that had links: run `skein link resume` or `skein link remove` first")

func (k *Links) inviteMesh(ctx context.Context, i api.Invitation) (api.Token, error) {
	if i.TTL <= 0 || len(i.Addresses) > maxAddresses/2 {
		return api.Token{}, refusal{fmt.Errorf("a token needs a TTL and can have at most %d addresses", maxAddresses/2)}
	}
	l := newLink(i.Name, i.Pods, i.Users)
	l.Secret, l.Expires = makeSecret(), time.Now().Add(i.TTL)
	t := token{Key: l.publicKey(), Ranges: k.cfg.PodRanges, Peers: k.listOwnPeers(), Extra: i.Addresses, Secret: l.Secret, To: i.Name, ToRanges: i.Pods}
	err := k.changeRecord(ctx, func(r *record) error {
		if t.From = r.Name; r.isSuspended(k.cfg.Incarnations()) {
			return errSuspended
		}
		return r.addLink(l, k.listUsedRanges())
	})
	return api.Token{Token: t.encodeText()}, err
}

// addLink makes this mesh's end of the link that the token invites to. The key is on record before the other
// mesh hears of it: whatever is cut off after that, the peers complete the link by dialing.
func (k *Links) addLink(ctx context.Context, a api.Addition) error {
	t, err := parseToken(a.Token)
	sorted := func(all []netip.Prefix) []netip.Prefix {
		return slices.SortedFunc(slices.Values(all), netip.Prefix.Compare)
	}
	switch {
	case err != nil:
		return refusal{err}
	case t.From != "" && t.From != a.Name:
		return refusal{fmt.Errorf("the token is from cluster %s, not %s", t.From, a.Name)}
	case !slices.Equal(sorted(t.ToRanges), sorted(k.cfg.PodRanges)):
		return refusal{fmt.Errorf("the token is for a cluster with pod CIDRs %v, but this cluster has %v", t.ToRanges, k.cfg.PodRanges)}
	}
	if !isWithinRanges(t.Ranges, a.Pods) {
		return refusal{fmt.Errorf("the token would route %v to %s: if these are its pod CIDRs, confirm them with --pods", t.Ranges, a.Name)}
	}
	l := newLink(a.Name, t.Ranges, a.Users)
	l.RemoteKey, l.Secret, l.Peers, l.Extra = t.Key, t.Secret, t.Peers, t.Extra
	used, isNew := k.listUsedRanges(), true
	for at := range l.listAddresses() { // the tunnel would lead into itself
		used = append(used, netip.PrefixFrom(at.Addr(), at.Addr().BitLen()))
	}
	err = k.changeRecord(ctx, func(r *record) error {
		if old := r.findNamed(a.Name); old != nil && t.Key.Equal(old.RemoteKey) { // the command is said again
			l, isNew = *old, false
			return nil
		}
		if r.isSuspended(k.cfg.Incarnations()) {
			return errSuspended
		}
		if err := r.takeName(t.To); err != nil {
			return err
		}
		return r.addLink(l, used)
	})
	if err != nil {
		return err
	}
	return k.awaitLink(ctx, l, isNew)
}

func isWithinRanges(inner, outer []netip.Prefix) bool {
	return !slices.ContainsFunc(inner, func(p netip.Prefix) bool {
		return !slices.ContainsFunc(outer, func(o netip.Prefix) bool { return o.Bits() <= p.Bits() && o.Contains(p.Addr()) })
	})
}

// awaitLink returns once the link is connected. A new one that the other mesh has refused, or cannot have
// heard of, is taken off the record.
func (k *Links) awaitLink(ctx context.Context, l link, isNew bool) error {
	err := k.greetAll(ctx, l)
	for begin := time.Now(); time.Since(begin) < handshakeTimeout/2 || err == nil && time.Since(begin) < 2*handshakeTimeout; {
		// Another peer may get through where this one does not.
		if routes, _ := k.cfg.Router.tunnel.Routes(); routes[l.Name] != nil && routes[l.Name].Mesh != nil {
			return nil
		}
		if sleep.For(ctx, 20*time.Millisecond) != nil {
			break
		}
	}
	if _, refused := errors.AsType[refusal](err); isNew && (refused || errors.Is(err, errUnanswered)) {
		undone := k.changeRecord(ctx, func(r *record) error {
			r.removeLinks(func(other link) bool { return other.ID == l.ID })
			return nil
		})
		return refusal{errors.Join(err, undone)}
	}
	return errors.Join(err, errors.New("the link is saved but not connected yet: `skein link list` shows its progress"))
}

// greetAll dials all addresses of the link once. It returns nil if one admits this peer, and else the error
// that says most: errUnanswered only if all do.
func (k *Links) greetAll(ctx context.Context, l link) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	addresses := l.listAddresses()
	results := make(chan error, len(addresses))
	for at := range addresses {
		go func() {
			conn, _, err := k.dialLinked(ctx, l, at)
			if err == nil {
				_ = conn.Close() // keepConnected makes the one that stays
			}
			results <- err
		}()
	}
	rank := func(err error) int {
		_, refused := errors.AsType[refusal](err)
		return slices.Index([]bool{err == nil, refused, !errors.Is(err, errUnanswered), errors.Is(err, errUnknownLink), true}, true)
	}
	best := errUnanswered
	for range addresses {
		if err := <-results; rank(err) <= rank(best) {
			best = err
		}
		if best == nil {
			cancel()
		}
	}
	return best
}

func (k *Links) removeLink(ctx context.Context, name string) error {
	return k.changeRecord(ctx, func(r *record) error {
		if r.findNamed(name) == nil {
			return fmt.Errorf("there is no link %s", name)
		}
		r.removeLinks(func(l link) bool { return l.Name == name })
		return nil
	})
}
