package daemon

import (
	"context"
	"errors"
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
)

// apiForwarder passes the connections of a worker's own port on to the API server of a full
// peer, those of the worker's own components too. It does not read them: TLS ends at the full
// peer, so each client keeps its own rights, and the worker can neither read nor forge what
// others send.
type apiForwarder struct {
	listener net.Listener
	// home returns the full peer to use and its address; it waits until there is one, or ctx
	// ends.
	home func(ctx context.Context) (member.ServerID, string, error)
	log  *slog.Logger

	mu    sync.Mutex // guards the fields below
	conns map[net.Conn]member.ServerID
	only  member.ServerID // the home since it has changed; empty: it has not
}

// dialHomeWithin bounds the wait of a client for a full peer.
const dialHomeWithin = 5 * time.Second

// openForwarder takes the port.
func openForwarder(ctx context.Context, port int) (net.Listener, error) {
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", net.JoinHostPort("", strconv.Itoa(port)))
	if err != nil {
		return nil, parts.Fatal(hint.Add(fmt.Errorf("listen on port %d: %w", port, err), "stop what uses it"))
	}
	return l, nil
}

// Run passes connections on until ctx ends.
func (f *apiForwarder) Run(ctx context.Context) error {
	stop := context.AfterFunc(ctx, func() {
		_ = f.listener.Close()
		f.closeExcept("")
	})
	defer stop()
	var all sync.WaitGroup
	defer all.Wait()
	for {
		conn, err := f.listener.Accept()
		switch {
		case err == nil:
			all.Go(func() { f.passOn(ctx, conn) })
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, net.ErrClosed):
			return fmt.Errorf("accept API clients: %w", err)
		default: // out of files, or the client has gone: both pass
			f.log.WarnContext(ctx, "accept an API client", "err", err)
			select {
			case <-ctx.Done():
			case <-time.After(50 * time.Millisecond):
			}
		}
	}
}

func (f *apiForwarder) passOn(ctx context.Context, client net.Conn) {
	defer func() { _ = client.Close() }()
	dialing, cancel := context.WithTimeout(ctx, dialHomeWithin)
	defer cancel()
	id, address, err := f.home(dialing)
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

// closeExcept ends all connections but those to the full peer id: their clients connect
// again, to another one.
func (f *apiForwarder) closeExcept(id member.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.only = id
	for conn, to := range f.conns {
		if to != id || id == "" {
			_ = conn.Close()
		}
	}
}
