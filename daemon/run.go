package daemon

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"sync/atomic"

	"skein.dev/skein/guard"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/mesh/keys"
	"skein.dev/skein/internal/mesh/recovery"
	"skein.dev/skein/internal/mesh/roster"
)

// ExitCode returns the exit status for the error of [Run]. The guard does not restart a
// daemon that ends with guard.ExitConfig, because that would fail in the same way.
func ExitCode(err error) int {
	switch {
	case err == nil:
		return 0
	case parts.IsFatal(err):
		return guard.ExitConfig
	}
	return 1
}

// Run runs the peer whose data is in dataDir until ctx ends; its log goes to w.
func Run(ctx context.Context, dataDir, version string, w io.Writer) error {
	c, err := LoadConfig(dataDir)
	if err != nil {
		return parts.Fatal(err)
	}
	log, err := parts.NewLogger(w, c.LogLevel)
	if err != nil {
		return parts.Fatal(err)
	}
	r, err := datadir.LoadRecord(c.DataDir)
	if err != nil {
		return parts.Fatal(err)
	}
	if err := datadir.CheckMember(c.DataDir, r.Name); err != nil {
		return err
	}
	if err := describeOwnNetwork(r.Settings).ExtendOwnEnv(); err != nil {
		return err
	}
	if config.DescribeMachine(c).FoundAddresses {
		if c.Addresses, err = r.ChooseAddresses(c.DataDir); err != nil {
			return err
		}
	}
	if r.Worker {
		return runWorker(ctx, c, r, version, log)
	}
	return runFullPeer(ctx, c, r, version, log)
}

// runFullPeer runs the full peer that r describes until ctx ends.
func runFullPeer(ctx context.Context, c Config, r *datadir.Record, version string, log *slog.Logger) error {
	if err := recovery.FinishSiblingJoin(config.DescribeMachine(c), r); err != nil {
		return err
	}
	keyring, err := config.DescribeMachine(c).Keys().Load()
	if err != nil {
		return parts.Fatal(err)
	}
	if err := recovery.CarryOut(config.DescribeMachine(c), r, keyring); err != nil {
		return err
	}
	b, err := newBase(c, r, version, log)
	if err != nil {
		return err
	}
	id := newPeerIdentity(b, keyring)
	if err := b.writeIncarnation(keyring.Cluster.Incarnation); err != nil {
		return err
	}
	var open atomic.Pointer[replica]
	go b.servePulse(ctx, func() {
		if current := open.Load(); current != nil {
			current.pool.Peers()
			current.store.Status()
		}
	})
	if keys.WaitForClock(ctx, keyring.Signer(identity.Peers).Cert.NotBefore, log, b.failures.ReporterFor("clock")) != nil {
		return nil //nolint:nilerr // ctx has ended
	}
	if err := id.certs.RenewDue(ctx); err != nil {
		return err
	}
	log.InfoContext(ctx, "peer starts", "peer", r.Name, "version", version, "addresses", c.Addresses)
	return runOrRejoin(ctx, b, id, &open)
}

// runOrRejoin runs the peer, or makes it a new server of the store if it cannot be the old one.
func runOrRejoin(ctx context.Context, b *base, id *peerIdentity, open *atomic.Pointer[replica]) error {
	err := id.fetcher.CatchUp(ctx) // before anything else: the others do not speak to a peer by old keys
	if err == nil {
		err = id.standing.Settle(ctx)
	}
	if err == nil {
		err = id.standing.HandleEnd(ctx, runComponents(ctx, b, id, open))
	}
	if errors.Is(err, roster.ErrRemoved) {
		return b.endRemovedPeer(ctx)
	}
	return err
}

// runComponents makes all components and runs them until ctx ends. Meanwhile open has their replica.
func runComponents(ctx context.Context, b *base, id *peerIdentity, open *atomic.Pointer[replica]) error {
	p, err := openPeer(ctx, b, id)
	if err != nil {
		return err
	}
	open.Store(p.replica)
	return parts.Run(ctx, b.log, p.listParts(func() { open.Store(nil) }))
}
