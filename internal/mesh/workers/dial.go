package workers

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"strconv"

	"skein.dev/skein/identity"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/mesh/wire"
	"skein.dev/skein/link"
	"skein.dev/skein/link/presence"
)

// dialPresence asks p to upgrade a request to a connection of package presence.
func (f *FullPeers) dialPresence(ctx context.Context, p *fullPeer) (net.Conn, error) {
	f.mu.Lock()
	address := p.Address
	f.mu.Unlock()
	return f.dialUpgraded(ctx, address, identity.WorkerPath, presence.Protocol)
}

// dialUpgraded asks the full peer at the address to upgrade a request for path to a connection of the protocol.
func (f *FullPeers) dialUpgraded(ctx context.Context, address, path, protocol string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, presence.Silence)
	defer cancel()
	conn, err := f.dialAt(ctx, address)
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", address, err)
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	if err := askUpgrade(ctx, conn, "https://"+address+path, protocol); err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("connect to %s: %w", address, err)
	}
	return conn, nil
}

// dialAt connects to the API server there for requests in HTTP/1.1.
func (f *FullPeers) dialAt(ctx context.Context, address string) (net.Conn, error) {
	cfg := f.config.TLS()
	cfg.ServerName, cfg.NextProtos = "kubernetes", []string{"http/1.1"} // every API server has the name, and nobody else
	return (&tls.Dialer{Config: cfg}).DialContext(ctx, "tcp", address)
}

// DialByName connects to the full peer of that name.
func (f *FullPeers) DialByName(ctx context.Context, name string) (net.Conn, error) {
	address, err := f.findAddress(name)
	if err != nil {
		return nil, err
	}
	return f.dialAt(ctx, address)
}

func (f *FullPeers) findAddress(name string) (string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.all {
		if string(p.Name) == name {
			return p.Address, nil
		}
	}
	return "", fmt.Errorf("find peer %s: %w", name, roster.ErrUnknownPeer)
}

// askUpgrade returns nil if the server has switched protocols. It reads no byte beyond its
// reply.
func askUpgrade(ctx context.Context, conn net.Conn, url, protocol string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return fmt.Errorf("create request: %w", err)
	}
	req.Header.Set("Connection", "Upgrade")
	req.Header.Set("Upgrade", protocol)
	if err := req.Write(conn); err != nil {
		return fmt.Errorf("send request: %w", err)
	}
	resp, err := http.ReadResponse(wire.NewExactReader(conn), req) //nolint:bodyclose // readRefusal does; after 101 there is none
	if err != nil {
		return fmt.Errorf("read reply: %w", err)
	}
	if resp.StatusCode == http.StatusSwitchingProtocols {
		return nil
	}
	return readRefusal(resp)
}

// readRefusal returns the error that a full peer has sent to a worker.
func readRefusal(resp *http.Response) error {
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode == http.StatusGone {
		return roster.ErrRemoved
	}
	refused := &link.RemoteError{Status: resp.StatusCode}
	if wire.Read(resp.Body, wire.MaxRequest, refused) != nil || refused.Message == "" {
		refused.Message = resp.Status
	}
	return refused
}

// OwnAPI is where the worker's own components reach the API: at its own port.
func OwnAPI(port int) string { return "https://" + net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

// DialRelay connects to the router of the full peer of that name, for packets to linked meshes.
func (f *FullPeers) DialRelay(ctx context.Context, name string) (net.Conn, error) {
	address, err := f.findAddress(name)
	if err != nil {
		return nil, err
	}
	return f.dialUpgraded(ctx, address, RelayPath, string(link.Relay))
}
