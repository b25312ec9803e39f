package clusterset

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"time"

	api "skein.dev/skein/api/clusterset"
	"skein.dev/skein/clusterset/tunnel"
)

// request is the first message of a stream to a linked mesh. One field is set.
type request struct {
	// Catalog asks for an [entry] of everything in the catalog, and then of each change.
	Catalog bool `json:"catalog,omitempty"`
	// User asks for a [userReply].
	User *api.UserRequest `json:"user,omitempty"`
}

type userReply struct {
	api.UserAccess
	Refusal string `json:"refusal,omitempty"`
}

// maxUserLife bounds the certificates of another mesh's users, which outlive the link.
const maxUserLife = 90 * 24 * time.Hour

// answerRequest serves one stream of a linked mesh.
func (k *Links) answerRequest(ctx context.Context, name string, stream net.Conn) {
	var r request
	err := errors.Join(stream.SetReadDeadline(time.Now().Add(handshakeTimeout)), tunnel.ReadMessage(stream, &r, maxRequest), stream.SetReadDeadline(time.Time{}))
	switch l := k.record.Load().findNamed(name); {
	case err != nil || l == nil:
	case r.Catalog:
		if k.countCatalogs(name, +1) <= maxCatalogs {
			err = k.serveCatalog(ctx, name, stream)
		}
		k.countCatalogs(name, -1)
	case r.User != nil:
		err = tunnel.WriteMessage(stream, k.signUser(ctx, l, *r.User))
	}
	k.cfg.Kit.Log.DebugContext(ctx, "request has ended", "link", name, "err", err)
}

// maxCatalogs bounds those that one linked mesh reads at once. It needs one, and another while its role moves.
const maxCatalogs = 4

func (k *Links) countCatalogs(link string, more int) int {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.catalogs[link] += more
	return k.catalogs[link]
}

func (k *Links) signUser(ctx context.Context, l *link, r api.UserRequest) userReply {
	switch {
	case !l.Users:
		return userReply{Refusal: "its side of the link was created without --users"}
	case !k.hasQuorum(): // the link may have been removed
		return userReply{Refusal: "it has no quorum"}
	case r.User == "" || len(r.User) > 128 || r.TTL <= 0:
		return userReply{Refusal: "the user name must be 1 to 128 bytes long, and the certificate needs a TTL"}
	}
	group := "link:" + l.Name
	access := api.UserAccess{User: group + ":" + r.User}
	var err error
	if access.Chain, access.CA, err = k.cfg.SignUser(access.User, group, r.PublicKey, min(r.TTL, maxUserLife)); err != nil {
		return userReply{Refusal: err.Error()}
	}
	k.cfg.Kit.Log.InfoContext(ctx, "issued a certificate to a user of a linked cluster", "user", access.User, "ttl", min(r.TTL, maxUserLife))
	return userReply{UserAccess: access}
}

// requestUser has a linked mesh make a certificate.
func (k *Links) requestUser(ctx context.Context, r api.UserRequest) (api.UserAccess, error) {
	var reply userReply
	l := k.record.Load().findNamed(r.Link)
	if l == nil {
		return reply.UserAccess, refusal{fmt.Errorf("there is no link %s", r.Link)}
	}
	stream, err := k.cfg.Router.tunnel.Open(r.Link)
	if err == nil {
		ctx, cancel := context.WithTimeout(ctx, 2*handshakeTimeout)
		defer cancel()
		context.AfterFunc(ctx, func() { _ = stream.Close() })
		if err = tunnel.WriteMessage(stream, request{User: &r}); err == nil {
			err = tunnel.ReadMessage(stream, &reply, maxRequest)
		}
	}
	switch {
	case err != nil:
		return reply.UserAccess, fmt.Errorf("ask %s: %w", r.Link, err)
	case reply.Refusal != "":
		return reply.UserAccess, refusal{fmt.Errorf("%s refuses: %.300q", r.Link, reply.Refusal)}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if reply.Address = k.reached[l.ID]; !reply.Address.IsValid() && len(l.Peers) > 0 {
		reply.Address = l.Peers[slices.Min(slices.Collect(maps.Keys(l.Peers)))]
	}
	return reply.UserAccess, nil
}
