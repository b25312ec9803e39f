package join

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"skein.dev/skein/api/sleep"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/preflight"
	"skein.dev/skein/internal/mesh/wire"
	"skein.dev/skein/network"
)

const (
	// callWithin bounds the calls to a joiner, which go out at the same time.
	callWithin = 3 * time.Second
	// resendAfter is when a packet that was not answered is sent again.
	resendAfter = 300 * time.Millisecond
	// maxCalls is how many ports a joiner can have.
	maxCalls = 8
)

// answerCalls has the peer that is asked to admit this machine find it at the
// ports in h, until they are closed.
func answerCalls(ctx context.Context, h *preflight.HeldPorts) identity.Callback {
	c := identity.Callback{Secret: make([]byte, identity.ChallengeSize)}
	_, _ = rand.Read(c.Secret) // cannot fail
	for _, l := range h.Streams {
		c.TCP = append(c.TCP, portOf(l.Addr()))
	}
	for _, p := range h.Packets {
		c.UDP = append(c.UDP, portOf(p.LocalAddr()))
	}
	for _, l := range h.Streams {
		go func() {
			_ = wire.Serve(ctx, l, slog.New(slog.DiscardHandler), func(conn net.Conn) { answerStream(conn, c) }) // until h is closed
		}()
	}
	for _, p := range h.Packets {
		go answerPackets(p, c)
	}
	return c
}

func portOf(a net.Addr) int32 {
	at, err := netip.ParseAddrPort(a.String())
	if err != nil {
		return 0
	}
	return int32(at.Port())
}

func answerStream(conn net.Conn, c identity.Callback) {
	defer func() { _ = conn.Close() }()
	challenge := make([]byte, identity.ChallengeSize)
	if conn.SetDeadline(time.Now().Add(callWithin)) != nil {
		return
	}
	if _, err := io.ReadFull(conn, challenge); err == nil {
		_, _ = conn.Write(c.Respond(challenge)) // the caller may have hung up
	}
}

func answerPackets(p net.PacketConn, c identity.Callback) {
	challenge := make([]byte, identity.ChallengeSize+1)
	for {
		n, from, err := p.ReadFrom(challenge)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err == nil && n == identity.ChallengeSize {
			_, _ = p.WriteTo(c.Respond(challenge[:n]), from) // it is asked again
		}
	}
}

// errStranger says that another machine than the joiner answers at its address.
var errStranger = errors.New("another machine answers there")

// callJoiner calls a joiner back at its first address, the one by which peers
// dial it, and returns the ports at which it was not reached. A valid token
// was shown before, so no stranger can make a peer connect anywhere; and all that the
// reply discloses is whether the joiner itself has answered.
func callJoiner(ctx context.Context, req identity.JoinRequest) (closed []string, stranger bool) {
	ctx, cancel := context.WithTimeout(ctx, callWithin)
	defer cancel()
	var mu sync.Mutex // guards the results
	var all sync.WaitGroup
	call := func(proto string, port int32) {
		all.Go(func() {
			err := challengeJoiner(ctx, proto, netip.AddrPortFrom(req.Addresses[0], uint16(port)), *req.Callback)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				closed = append(closed, strconv.Itoa(int(port))+"/"+proto)
			}
			stranger = stranger || errors.Is(err, errStranger)
		})
	}
	for _, port := range req.Callback.TCP {
		call("tcp", port)
	}
	for _, port := range req.Callback.UDP {
		call("udp", port)
	}
	all.Wait()
	slices.Sort(closed)
	return closed, stranger
}

// challengeJoiner returns nil if the joiner answers at that port.
func challengeJoiner(ctx context.Context, proto string, at netip.AddrPort, c identity.Callback) error {
	conn, err := (&net.Dialer{}).DialContext(ctx, proto, at.String())
	if err != nil {
		return fmt.Errorf("connect back to the joining machine: %w", err)
	}
	defer func() { _ = conn.Close() }()
	say, heard := make([]byte, identity.ChallengeSize), make([]byte, identity.ChallengeSize)
	_, _ = rand.Read(say) // cannot fail
	end, _ := ctx.Deadline()
	for time.Now().Before(end) {
		wait := end
		if proto == "udp" {
			wait = time.Now().Add(resendAfter)
		}
		if err := conn.SetDeadline(wait); err != nil {
			return fmt.Errorf("connect back to the joining machine: %w", err)
		}
		if _, err = conn.Write(say); err == nil {
			_, err = io.ReadFull(conn, heard)
		}
		if err == nil && bytes.Equal(heard, c.Respond(say)) {
			return nil
		}
		if proto == "tcp" || err == nil { // it took the connection, and is another
			return errStranger
		}
		if errors.Is(err, net.ErrClosed) || ctx.Err() != nil {
			break
		}
		if !errors.Is(err, context.DeadlineExceeded) && !isTimeout(err) {
			_ = sleep.For(ctx, resendAfter) // refused: nothing listens there yet, or ever
		}
	}
	return fmt.Errorf("connect back to the joining machine: %w", err)
}

func isTimeout(err error) bool {
	timeout, ok := errors.AsType[net.Error](err)
	return ok && timeout.Timeout()
}

// splitClosed tells the ports without which a peer cannot work from those that
// it can do without: gossip goes over TCP where UDP does not get through, and
// VXLAN is certainly needed only where peers share no network.
func splitClosed(req identity.JoinRequest, closed []string, tunnels bool) (needed, missed []string) {
	for _, port := range closed {
		switch port {
		case strconv.Itoa(int(req.Port)) + "/udp":
			missed = append(missed, port)
		case strconv.Itoa(network.VXLANPort) + "/udp":
			if tunnels {
				needed = append(needed, port)
			}
		default:
			needed = append(needed, port)
		}
	}
	return needed, missed
}

// needsTunnel says whether pods of this peer and of a machine at that address
// speak through VXLAN for certain.
func needsTunnel(overlay string, at netip.Addr) bool {
	switch network.Overlay(overlay) {
	case network.OverlayAlways:
		return true
	case network.OverlayNever, network.OverlayWireGuard: // with WireGuard it is enough that the joiner reaches the others
		return false
	case network.OverlayAuto:
	}
	all, err := net.InterfaceAddrs()
	if err != nil {
		return false
	}
	return !slices.ContainsFunc(all, func(a net.Addr) bool {
		own, err := netip.ParsePrefix(a.String())
		return err == nil && own.Contains(at)
	})
}

// judgeCallback returns an error if the joiner cannot be reached where it must.
func judgeCallback(req identity.JoinRequest, closed []string, stranger bool) error {
	at := req.Addresses[0]
	if stranger {
		return fmt.Errorf("%s belongs to a machine other than %s: use --address to specify the address at which others reach it", at, req.Name)
	}
	if len(closed) == 0 {
		return nil
	}
	ports := make([]string, 0, len(closed))
	for _, port := range closed {
		ports = append(ports, net.JoinHostPort(at.String(), port))
	}
	them := "it"
	if len(closed) > 1 {
		them = "them"
	}
	return fmt.Errorf("%s cannot be reached at %s: open %s in its firewall", req.Name, strings.Join(ports, ", "), them)
}
