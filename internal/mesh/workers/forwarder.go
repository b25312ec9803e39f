package workers

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"sync"
	"time"

	"skein.dev/skein/api/duplex"
	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/member"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/mesh/wire"
)

// Forwarder passes the connections of a worker's own port on to the API server of a full
// peer, those of the worker's own components too. It does not read them: TLS ends at the full
// peer, so each client keeps its own rights, and the worker can neither read nor forge what
// others send.
type Forwarder struct {
	listener net.Listener
	log      *slog.Logger

	mu    sync.Mutex // guards the fields below
	conns map[net.Conn]member.ServerID
	only  member.ServerID // the home since it has changed; empty: it has not
}

// dialHomeWithin bounds the wait of a client for a full peer.
const dialHomeWithin = 5 * time.Second

// OpenForwarder takes the port.
func OpenForwarder(ctx context.Context, port int, log *slog.Logger) (*Forwarder, error) {
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", net.JoinHostPort("", strconv.Itoa(port)))
	if err != nil {
		return nil, parts.Fatal(hint.Add(fmt.Errorf("listen on port %d: %w", port, err), "stop the process that uses it"))
	}
	return &Forwarder{listener: l, log: log, conns: map[net.Conn]member.ServerID{}}, nil
}

// HomeFinder returns the full peer to use and its address; it waits until there is one, or ctx ends.
type HomeFinder func(ctx context.Context) (member.ServerID, string, error)

// Run passes connections on until ctx ends.
func (f *Forwarder) Run(ctx context.Context, home HomeFinder) error {
	defer context.AfterFunc(ctx, func() { f.CloseExcept("") })()
	return wire.Serve(ctx, f.listener, f.log, func(conn net.Conn) { f.passOn(ctx, conn, home) })
}

func (f *Forwarder) passOn(ctx context.Context, client net.Conn, home HomeFinder) {
	defer func() { _ = client.Close() }()
	dialing, cancel := context.WithTimeout(ctx, dialHomeWithin)
	defer cancel()
	id, address, err := home(dialing)
	if err != nil {
		return // the client sees its connection end, and tries again
	}
	server, err := (&net.Dialer{}).DialContext(dialing, "tcp", address)
	if err != nil {
		f.log.DebugContext(ctx, "cannot reach a full peer", "address", address, "err", err)
		return
	}
	defer func() { _ = server.Close() }()
	f.mu.Lock()
	f.conns[server] = id
	moved := f.only != "" && f.only != id // meanwhile: the old one may take connections and never answer
	f.mu.Unlock()
	defer func() {
		f.mu.Lock()
		delete(f.conns, server)
		f.mu.Unlock()
	}()
	if ctx.Err() == nil && !moved {
		duplex.Copy(client, server)
	}
}

// CloseExcept ends all connections but those to the full peer id: their clients connect
// again, to another one.
func (f *Forwarder) CloseExcept(id member.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.only = id
	for conn, to := range f.conns {
		if to != id || id == "" {
			_ = conn.Close()
		}
	}
}
