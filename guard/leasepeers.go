package guard

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"skein.dev/skein/api/fencing"
	"skein.dev/skein/api/member"
	"skein.dev/skein/internal/lib/statefile"
	"skein.dev/skein/link"
)

// LeasePeers tells the watchdog whom it asks to renew its lease. The daemon writes it anew when
// something of it changes.
type LeasePeers struct {
	// LeaseTime is for how long a lease is valid; 0: the mesh fences no pods.
	LeaseTime time.Duration   `json:"leaseTime"`
	Self      member.ServerID `json:"self"`
	Mesh      link.Mesh       `json:"mesh"`
	Peers     []LeasePeer     `json:"peers"` // the full peers, this one first
}

// LeasePeer is a full peer, which can renew a lease.
type LeasePeer struct {
	ServerID    member.ServerID `json:"serverID"`
	Address     string          `json:"address"` // host:port
	Fingerprint string          `json:"fingerprint"`
}

func leasePeersPath(stateDir string) string { return filepath.Join(stateDir, "lease-peers.json") }

// Save writes p for the watchdog of stateDir, unless it is there already.
func (p LeasePeers) Save(stateDir string) error {
	return statefile.Write(leasePeersPath(stateDir), p, statefile.IfChanged)
}

// renewer asks the full peers to renew the lease. Any of them can: whoever answers first.
type renewer struct {
	cfg Config

	mu        sync.Mutex // guards the fields below
	preferred member.ServerID
	open      map[member.ServerID]*link.Conn // idle connections
	keys      *peerKeys                      // as they could be read last; nil: never
	keysErr   error                          // of the last reading
	reading   bool                           // of the keys is under way
}

// peerKeys are what this machine proves itself by, and checks other peers by.
type peerKeys struct {
	cert tls.Certificate
	pool *x509.CertPool
}

func newRenewer(cfg Config) *renewer {
	return &renewer{cfg: cfg, open: map[member.ServerID]*link.Conn{}}
}

const (
	// askNextAfter is the time after which another peer is asked beside one that is silent.
	askNextAfter = 300 * time.Millisecond
	// askAgainAfter is the wait after all have refused or failed.
	askAgainAfter = 500 * time.Millisecond
)

// askForRenewal returns for how long the lease is valid from the time asked on.
func (r *renewer) askForRenewal(ctx context.Context) (d time.Duration, asked fencing.Uptime, err error) {
	var p LeasePeers
	if err := statefile.Read(leasePeersPath(r.cfg.StateDir), &p); err != nil {
		return 0, 0, fmt.Errorf("read lease peers: %w", err)
	}
	if p.LeaseTime == 0 || len(p.Peers) == 0 {
		return 0, 0, errors.New("pod fencing is off in this cluster")
	}
	dialer, err := r.newDialer(p)
	if err != nil {
		return 0, 0, err
	}
	asked, err = r.askPeers(ctx, dialer, r.sortPeers(p.Peers), p.LeaseTime/2)
	return p.LeaseTime, asked, err
}

// sortPeers puts the peer that answered last before the others.
func (r *renewer) sortPeers(all []LeasePeer) []LeasePeer {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := slices.Clone(all)
	if i := slices.IndexFunc(out, func(p LeasePeer) bool { return p.ServerID == r.preferred }); i > 0 {
		out = slices.Insert(slices.Delete(out, i, i+1), 0, all[i])
	}
	return out
}

func readPeerKeys(cfg Config) (*peerKeys, error) {
	cert, err := tls.LoadX509KeyPair(cfg.Cert, cfg.Key)
	if err != nil {
		return nil, fmt.Errorf("read certificate: %w", err)
	}
	pem, err := os.ReadFile(cfg.Pool)
	if err != nil {
		return nil, fmt.Errorf("read CA bundle: %w", err)
	}
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(pem)
	return &peerKeys{cert, pool}, nil
}

// refreshKeys returns the keys as they are on the disk. If that fails or hangs they are those of
// the last time: the pods would else be ended though the mesh answers, and nothing replace them.
func (r *renewer) refreshKeys() (*peerKeys, error) {
	r.mu.Lock()
	behind := r.reading
	r.reading = true
	r.mu.Unlock()
	if !behind {
		awaitDisk(func() {
			keys, err := readPeerKeys(r.cfg)
			r.mu.Lock()
			defer r.mu.Unlock()
			r.keys, r.keysErr, r.reading = cmp.Or(keys, r.keys), err, false
		})
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.keys == nil {
		return nil, cmp.Or(r.keysErr, errors.New("read certificate: the disk is not responding"))
	}
	return r.keys, nil
}

func (r *renewer) newDialer(p LeasePeers) (*link.Dialer, error) {
	keys, err := r.refreshKeys()
	if err != nil {
		return nil, err
	}
	return link.NewDialer(link.Credentials{
		Self:        p.Self,
		Certificate: func() (*tls.Certificate, error) { return &keys.cert, nil },
		Roots:       func() *x509.CertPool { return keys.pool },
		Mesh:        func() link.Mesh { return p.Mesh },
		Authorize: func(to link.Remote) error {
			if !slices.ContainsFunc(p.Peers, func(known LeasePeer) bool { return known.Fingerprint == to.Fingerprint }) {
				return errors.New("its key does not belong to a known peer")
			}
			return nil
		},
	})
}

// askPeers asks one peer after the other, without waiting for long for any, and returns when
// the first that renewed the lease was asked.
func (r *renewer) askPeers(ctx context.Context, dialer *link.Dialer, peers []LeasePeer, limit time.Duration) (fencing.Uptime, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	type result struct {
		asked fencing.Uptime
		err   error
	}
	results := make(chan result, len(peers))
	next := time.NewTimer(0)
	defer next.Stop()
	var errs []error
	for asked := 0; len(errs) < len(peers); {
		var more <-chan time.Time
		if asked < len(peers) {
			more = next.C
		}
		select {
		case <-more:
			p := peers[asked]
			asked++
			go func() {
				at, err := r.askPeer(ctx, dialer, p)
				results <- result{at, err}
			}()
			next.Reset(askNextAfter)
		case one := <-results:
			if one.err == nil {
				return one.asked, nil
			}
			errs = append(errs, one.err)
			next.Reset(0)
		case <-ctx.Done():
			return 0, errors.Join(append(errs, ctx.Err())...)
		}
	}
	return 0, errors.Join(errs...)
}

// askPeer asks one peer, on the connection of the last time if there is one.
func (r *renewer) askPeer(ctx context.Context, dialer *link.Dialer, p LeasePeer) (fencing.Uptime, error) {
	r.mu.Lock()
	conn := r.open[p.ServerID]
	delete(r.open, p.ServerID)
	r.mu.Unlock()
	if conn != nil {
		if at, err := r.askOnConn(ctx, conn, p); err == nil || ctx.Err() != nil {
			return at, err
		}
	}
	conn, err := dialer.Dial(ctx, p.Address, link.Lease, p.ServerID)
	if err != nil {
		return 0, err
	}
	return r.askOnConn(ctx, conn, p)
}

// isGuarded reports whether a guard answers. One that hangs counts as none, and the lease must
// not run out while it is waited for.
func (r *renewer) isGuarded(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, askNextAfter)
	defer cancel()
	_, err := Ask(ctx, r.cfg.StateDir, Look)
	return err == nil
}

// askOnConn sends one request on conn, and keeps the connection if it was answered.
func (r *renewer) askOnConn(ctx context.Context, conn *link.Conn, p LeasePeer) (fencing.Uptime, error) {
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	var a fencing.Answer
	request := fencing.Request{Unattended: !r.isGuarded(ctx)}
	asked := readUptime() // before it is sent: the lease counts from here
	err := json.NewEncoder(conn).Encode(request)
	if err == nil {
		err = json.NewDecoder(conn).Decode(&a)
	}
	if !stop() || err != nil {
		_ = conn.Close()
		return 0, fmt.Errorf("ask %s for a lease: %w", p.Address, errors.Join(err, ctx.Err()))
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if old := r.open[p.ServerID]; old != nil {
		_ = old.Close()
	}
	r.open[p.ServerID] = conn
	if !a.Renewed {
		return 0, fmt.Errorf("ask %s for a lease: %s", p.Address, a.Reason)
	}
	r.preferred = p.ServerID
	return asked, nil
}
