package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"k8s.io/client-go/rest"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/status"
	"skein.dev/skein/internal/noproxy"
)

const (
	// statusTimeout bounds one question to a peer.
	statusTimeout = 10 * time.Second
	// hereTimeout bounds all questions where the machine's own peer can tell
	// much without a reply.
	hereTimeout = 3 * time.Second
	// hedgeAfter is when other peers are asked, too.
	hedgeAfter = 400 * time.Millisecond
)

// localPeer describes the peer on this machine, whose daemon need not run.
type localPeer struct {
	Name      string
	ServerID  member.ServerID
	Addresses []netip.Addr
	// APIs are the addresses of its own API server, and Others those of the other peers, as host:port.
	APIs, Others []string
	LogFile      string

	checkMember  func() error // fails if the peer has left or was removed
	lookAtDaemon func(context.Context) (d *status.Daemon, runs bool)
}

// collectStatus returns the status of the mesh that cfg leads to. If that is the mesh of
// this machine's peer, local, and the peer does not answer, the other peers are asked,
// and the guard why. local may be nil.
func collectStatus(ctx context.Context, cfg *rest.Config, local *localPeer) (*status.Mesh, error) {
	if local == nil || !leadsTo(cfg, local) {
		m, err := fetchStatus(ctx, cfg, statusTimeout)
		if err == nil && local != nil {
			markLocal(m, local)
		}
		return m, err
	}
	m, err := fetchFirst(ctx, cfg, local.Others)
	if err == nil && markLocal(m, local) != nil && m.Answered == local.Name {
		return m, nil
	}
	if _, told := errors.AsType[*status.Refusal](err); told {
		return nil, err // a server answers, and refuses
	}
	d, runs := local.lookAtDaemon(ctx)
	if err != nil {
		m = &status.Mesh{Peers: []status.Peer{{Name: local.Name, ServerID: string(local.ServerID), Here: true, Daemon: d}}}
		if len(local.Addresses) > 0 {
			m.Peers[0].Address = local.Addresses[0].String()
		}
	} else if p := markLocal(m, local); p != nil && !runs {
		p.Daemon = d
	} else if p == nil && m.Quorum && findPeer(m, func(p status.Peer) bool { return p.Name == local.Name }) == nil {
		// The others know nothing of it, so it was removed while it was off.
		m.Peers = append(m.Peers, status.Peer{Name: local.Name, ServerID: string(local.ServerID), Here: true, Stranger: true, Daemon: d})
	}
	m.Diagnose(time.Now())
	return m, nil
}

// leadsTo reports whether cfg's server is the local peer or one of its mesh.
func leadsTo(cfg *rest.Config, local *localPeer) bool {
	u, err := url.Parse(cfg.Host)
	return err == nil && slices.Contains(slices.Concat(local.APIs, local.Others), u.Host)
}

// markLocal marks this machine's peer in m and returns it, or nil if the mesh is
// another's.
func markLocal(m *status.Mesh, local *localPeer) *status.Peer {
	p := findPeer(m, func(p status.Peer) bool { return p.ServerID == string(local.ServerID) })
	if p != nil {
		p.Here = true
		m.Diagnose(time.Now()) // what to type is shorter here
	}
	return p
}

// fetchFirst returns the first status that it gets, from the peer that cfg names or from
// one of others.
func fetchFirst(ctx context.Context, cfg *rest.Config, others []string) (*status.Mesh, error) {
	ctx, cancel := context.WithTimeout(ctx, hereTimeout)
	defer cancel()
	type reply struct {
		mesh *status.Mesh
		err  error
	}
	replies := make(chan reply, 1+len(others))
	ask := func(cfg *rest.Config) {
		m, err := fetchStatus(ctx, cfg, hereTimeout)
		replies <- reply{m, err}
	}
	go ask(cfg)
	asked, late := 1, time.After(hedgeAfter)
	hedge := func() {
		late = nil
		for _, at := range others {
			next := noproxy.ForPeer(cfg, at)
			next.Dial = (&net.Dialer{Timeout: hedgeAfter}).DialContext
			go ask(next)
		}
		asked += len(others)
		others = nil
	}
	var first error
	for {
		select {
		case <-late:
			hedge()
		case a := <-replies:
			if _, told := errors.AsType[*status.Refusal](a.err); told || a.err == nil {
				return a.mesh, a.err
			}
			if first == nil {
				first = a.err
			}
			if hedge(); asked == 1 {
				return nil, first
			}
			asked--
		}
	}
}

// fetchStatus asks one peer.
func fetchStatus(ctx context.Context, cfg *rest.Config, within time.Duration) (*status.Mesh, error) {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	return status.Fetch(ctx, cfg)
}

// logTail bounds the part of a log that is searched, from its end.
const logTail = 1 << 20

// lastTroubles returns the last lines of a daemon's log that are errors or
// warnings, or that were no log lines: so a daemon ends that cannot go on.
func lastTroubles(path string, most int) ([]string, error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read log: %w", err)
	}
	defer f.Close()
	end, err := f.Seek(0, io.SeekEnd)
	if err == nil {
		_, err = f.Seek(max(0, end-logTail), io.SeekStart)
	}
	if err != nil {
		return nil, fmt.Errorf("read log: %w", err)
	}
	var out []string
	lines := bufio.NewScanner(f)
	lines.Buffer(nil, logTail+1)
	for lines.Scan() {
		if isTrouble(lines.Text()) {
			out = append(out, lines.Text())
		}
	}
	if err := lines.Err(); err != nil {
		return nil, fmt.Errorf("read log: %w", err)
	}
	return out[max(0, len(out)-most):], nil
}

func isTrouble(line string) bool {
	return strings.Contains(line, " level=ERROR ") || strings.Contains(line, " level=WARN ") ||
		strings.HasPrefix(line, "skein: ") || strings.HasPrefix(line, "panic: ") || strings.HasPrefix(line, "fatal error: ")
}
