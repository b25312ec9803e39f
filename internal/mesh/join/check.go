package join

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/mesh/wire"
	"skein.dev/skein/network"
)

// checkJoiner tells a joiner whether it would be admitted and can be reached, and which peers
// it must reach. It stores nothing, and connects to the joiner only after everything
// else was valid.
func (s *Server) checkJoiner(ctx context.Context, req identity.JoinRequest, token identity.Token, from string) (*identity.JoinCheck, error) {
	known, err := s.listPeers(ctx)
	if err != nil {
		return nil, err
	}
	// A machine with the name of a full peer takes that one's place, or was admitted before.
	isFull := slices.ContainsFunc(known.Items, func(p v1alpha1.Peer) bool { return p.Name == string(req.Name) && p.Spec.Class != v1alpha1.Worker })
	if n := s.countEnoughFull(known.Items); n > 0 && req.MayBeWorker && !isFull {
		return &identity.JoinCheck{EnoughFullPeers: n}, nil
	}
	by, err := s.checkAdmission(ctx, req, token, from, known.Items)
	if err != nil {
		return nil, err
	}
	advice, err := s.checkWayBack(ctx, req, by)
	if err != nil {
		return nil, err
	}
	reply := &identity.JoinCheck{Time: time.Now(), Peers: s.listLiving(known.Items), Settings: s.Settings.Encode(), Advice: advice}
	reply.Settings[setting.VIP] = setting.Find(s.Store.Local(), setting.VIP)
	return reply, nil
}

// checkWayBack refuses a joiner that this peer does not reach where it must, and returns advice on the rest.
func (s *Server) checkWayBack(ctx context.Context, req identity.JoinRequest, by identity.Joiner) (advice []string, _ error) {
	if n := len(req.Callback.TCP) + len(req.Callback.UDP); n > maxCalls {
		return nil, &wire.Refusal{Code: http.StatusBadRequest, Message: fmt.Sprintf("join request lists %d ports, more than a peer uses", n)}
	}
	if by.Worker && isTranslated(req, by.From) {
		return []string{fmt.Sprintf("%s has the address %s but connects from %s: it is behind NAT, so the others reach it only through WireGuard", req.Name, req.Addresses[0], by.From)}, nil
	}
	closed, stranger := callJoiner(ctx, req)
	needed, missed := splitClosed(req, closed, !req.APIOnly && needsTunnel(s.Settings.Overlay, req.Addresses[0]))
	if err := judgeCallback(req, needed, stranger); err != nil {
		if !stranger && isTranslated(req, by.From) && len(closed) == len(req.Callback.TCP)+len(req.Callback.UDP) {
			return nil, refuseFullBehindNAT(req, by.From)
		}
		return nil, &wire.Refusal{Code: http.StatusPreconditionFailed, Message: fmt.Sprintf("%s reports: %v", s.Self, err)}
	}
	if len(missed) > 0 {
		advice = append(advice, fmt.Sprintf("%s cannot reach %s at %s; open it in its firewall: until then the cluster detects failures more slowly",
			s.Self, req.Name, strings.Join(missed, ", ")))
	}
	if port := strconv.Itoa(network.VXLANPort) + "/udp"; slices.Contains(closed, port) && s.Settings.Overlay != string(network.OverlayNever) {
		advice = append(advice, fmt.Sprintf("%s cannot reach %s at %s; open it in its firewall: pods may need the tunnel there",
			s.Self, req.Name, port))
	}
	return advice, nil
}

// listLiving returns the peers that answer and that a joiner can call, with their current addresses.
func (s *Server) listLiving(known []v1alpha1.Peer) []identity.PeerAddress {
	seen := map[string]member.Peer{}
	for _, m := range s.View.Peers() {
		seen[string(m.Name)] = m
	}
	var out []identity.PeerAddress
	for _, p := range known {
		if m, ok := seen[p.Name]; ok && m.State == member.Alive && len(p.Spec.Addresses) > 0 && !roster.IsBehindNAT(&p) {
			at := roster.AddressOf(p)
			at.Address = roster.DialAddress(&p, m)
			out = append(out, at)
		}
	}
	return out
}
