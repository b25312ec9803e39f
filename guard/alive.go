package guard

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"skein.dev/skein/api/peerid"
	"skein.dev/skein/link/stage"
)

const (
	replyTimeout = 5 * time.Second
	maxConns     = 256 // at a time; beyond that the busiest client loses its oldest
)

// serveAlive answers every peer that connects with one line of JSON and hangs
// up. It owns its goroutines and returns nil when ctx ends.
func (s *Supervisor) serveAlive(ctx context.Context, l net.Listener) error {
	keys := &tlsFiles{cfg: s.cfg}
	conf := &tls.Config{MinVersion: tls.VersionTLS13, GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		return keys.currentConfig()
	}}
	return serveConnections(ctx, l, func(ctx context.Context, raw net.Conn) {
		conn := tls.Server(raw, conf)
		if conn.HandshakeContext(ctx) != nil {
			return // a client without a certificate of the mesh gets no reply and no log line
		}
		if json.NewEncoder(conn).Encode(s.publicStatus()) == nil {
			_ = conn.CloseWrite()
		}
	})
}

// serveConnections calls handle for each connection, a bounded number at a time and each
// within replyTimeout. Silent connections do not delay others.
func serveConnections(ctx context.Context, l net.Listener, handle func(context.Context, net.Conn)) error {
	stop := context.AfterFunc(ctx, func() { _ = l.Close() })
	defer func() { stop(); _ = l.Close() }() // which of the two sees the end of ctx first is not known
	var handlers sync.WaitGroup
	defer handlers.Wait()
	accepted := stage.New(maxConns)
	for {
		conn, err := l.Accept()
		if ctx.Err() != nil {
			if err == nil {
				_ = conn.Close()
			}
			return nil
		}
		if err != nil {
			if waitAfterAcceptError(ctx, err) {
				continue
			}
			return fmt.Errorf("accept: %w", err)
		}
		leave := accepted.Enter(conn)
		handlers.Go(func() {
			defer conn.Close()
			defer leave()
			ctx, cancel := context.WithTimeout(ctx, replyTimeout)
			defer cancel()
			_ = conn.SetDeadline(time.Now().Add(replyTimeout))
			handle(ctx, conn)
		})
	}
}

// waitAfterAcceptError pauses after an accept that may work later, such as one for which
// there were no descriptors; for another it returns false.
func waitAfterAcceptError(ctx context.Context, err error) bool {
	if errors.Is(err, net.ErrClosed) {
		return false
	}
	select {
	case <-ctx.Done():
	case <-time.After(100 * time.Millisecond):
	}
	return true
}

// tlsFiles reads certificate, key and pool again whenever one of the files changed.
type tlsFiles struct {
	cfg Config

	mu             sync.Mutex // guards the fields below
	loadedVersions [3]fileVersion
	loaded         *tls.Config
}

type fileVersion struct {
	size  int64
	mtime time.Time
}

func (k *tlsFiles) currentConfig() (*tls.Config, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	var now [3]fileVersion
	for i, path := range []string{k.cfg.Cert, k.cfg.Key, k.cfg.Pool} {
		fi, err := os.Stat(path)
		if err != nil {
			return nil, fmt.Errorf("read guard keys: %w", err)
		}
		now[i] = fileVersion{fi.Size(), fi.ModTime()}
	}
	if k.loaded != nil && now == k.loadedVersions {
		return k.loaded, nil
	}
	c, err := loadTLS(k.cfg)
	if err != nil {
		return nil, err
	}
	k.loadedVersions, k.loaded = now, c
	return c, nil
}

func loadTLS(cfg Config) (*tls.Config, error) {
	cert, err := tls.LoadX509KeyPair(cfg.Cert, cfg.Key)
	if err != nil {
		return nil, fmt.Errorf("read guard certificate: %w", err)
	}
	pem, err := os.ReadFile(cfg.Pool)
	if err != nil {
		return nil, fmt.Errorf("read guard CA bundle: %w", err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("read guard CA bundle %s: it contains no certificate", cfg.Pool)
	}
	return &tls.Config{
		MinVersion:   tls.VersionTLS13,
		Certificates: []tls.Certificate{cert},
		ClientAuth:   tls.RequireAnyClientCert,
		VerifyConnection: func(cs tls.ConnectionState) error {
			// Expired or not: a clock that is wrong must not make a machine look
			// dead, and the answer gives nothing away that a former peer could use.
			_, err := peerid.Verify(cs.PeerCertificates, pool, time.Now())
			return err
		},
		SessionTicketsDisabled: true,
	}, nil
}
