package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"time"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/guard"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/cgroups"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/host/teardown"
	"skein.dev/skein/internal/mesh/keys"
	"skein.dev/skein/internal/mesh/leave"
	"skein.dev/skein/internal/mesh/recovery"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/link"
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
	config.AdoptSettings(&c, r.Settings)
	p := newFullPeer(c, r, keyring, version, log)
	if err := p.writeIncarnation(keyring.Cluster.Incarnation); err != nil {
		return err
	}
	if p.sockets, err = guard.InheritedSockets(); err != nil {
		return err
	}
	go p.servePulse(ctx)
	if keys.WaitForClock(ctx, keyring.Signer(identity.Peers).Cert.NotBefore, log, p.failures.ReporterFor("clock")) != nil {
		return nil //nolint:nilerr // ctx has ended
	}
	if err := p.certs.RenewDue(ctx); err != nil {
		return err
	}
	log.InfoContext(ctx, "peer starts", "peer", r.Name, "version", version, "addresses", c.Addresses)
	return p.runOrRejoin(ctx)
}

// newFullPeer returns a peer with what it needs before there is a store.
func newFullPeer(c Config, r *datadir.Record, keyring *identity.Keyring, version string, log *slog.Logger) *peer {
	own, live := datadir.NewOwn(c.DataDir, r), keys.NewKeyring(keyring)
	certs := keys.NewCertificates(keys.Config{Machine: config.DescribeMachine(c), Own: own, Keyring: live, Links: &link.Links{}, Log: log.With("component", "certificates")})
	return &peer{
		node:    node{Config: c, record: r, own: own, version: version, log: log, troubles: newTroubles(), failures: parts.NewFailures(c.StateDir)},
		keyring: live, certs: certs, fetcher: keys.NewFetcher(certs, log), gate: roster.NewGate(live.IsNewKey),
		standing: &recovery.Member{Machine: config.DescribeMachine(c), Own: own, Keys: certs, Log: log},
	}
}

// runOrRejoin runs the peer, or makes it a new server of the store if it cannot be the old one.
func (p *peer) runOrRejoin(ctx context.Context) error {
	err := p.fetcher.CatchUp(ctx) // before anything else: the others do not speak to a peer by old keys
	if err == nil {
		err = p.standing.Settle(ctx)
	}
	if err == nil {
		err = p.standing.HandleEnd(ctx, p.run(ctx))
	}
	if errors.Is(err, roster.ErrRemoved) {
		return p.endRemovedPeer(ctx)
	}
	return err
}

// run makes all components and runs them until ctx ends.
func (p *peer) run(ctx context.Context) error {
	if err := p.makeParts(ctx); err != nil {
		return err
	}
	p.componentsMade.Store(true)
	return parts.Run(ctx, p.log, p.listParts())
}

// keepOpen releases what makeParts opened when ctx ends.
func (p *peer) keepOpen(ctx context.Context) error {
	<-ctx.Done()
	p.componentsMade.Store(false)
	p.close(ctx)
	return nil
}

// servePulse answers the guard's liveness checks. Each takes the locks of gossip and of
// the store: a daemon in a deadlock does not answer.
func (p *peer) servePulse(ctx context.Context) {
	if err := guard.ServePulse(ctx, p.StateDir, func() {
		if p.componentsMade.Load() {
			p.pool.Peers()
			p.store.Status()
		}
	}); err != nil {
		p.log.WarnContext(ctx, "the guard cannot ask whether this daemon lives", "err", err)
	}
}

// replaceEngine has the guard replace a containerd that hangs. The containers go on.
func (n *node) replaceEngine(ctx context.Context) {
	if !n.engine.Embedded() {
		return
	}
	if _, err := guard.Ask(ctx, n.StateDir, guard.ReplaceEngine); err != nil {
		n.log.WarnContext(ctx, "containerd does not answer and cannot be replaced", "err", err)
		return
	}
	n.log.ErrorContext(ctx, "containerd hangs and is replaced")
}

// writeIncarnation writes the file from which the guard tells other peers the incarnation.
func (n *node) writeIncarnation(incarnation string) error {
	path := filepath.Join(n.StateDir, datadir.IncarnationFile)
	if err := atomicfile.Write(path, []byte(incarnation), 0o600); err != nil {
		return fmt.Errorf("write incarnation: %w", err)
	}
	return nil
}

// endRemovedPeer ends the pods of this peer, which the others have removed and which run
// elsewhere now, writes that down, and returns why the daemon does not start again.
// In this order: a daemon that is killed in between finds out once more.
func (n *node) endRemovedPeer(ctx context.Context) error {
	f := &datadir.Farewell{Since: time.Now(), Removed: true}
	if !n.APIOnly() {
		left := leave.HasLeftByItself(n.DataDir)
		n.failures.ReporterFor("membership")(fmt.Errorf("%w, so it stops its pods", roster.ErrRemoved)) // for who has started it
		if err := teardown.StopRemovedPods(ctx, config.ForTeardown(n.Config)); err != nil {
			n.log.DebugContext(ctx, "not all containers have stopped in order", "err", err)
		}
		if left && ctx.Err() != nil { // `skein leave` has stopped the daemon, and goes on with them
			return datadir.ExplainGone(&datadir.Farewell{Since: f.Since}, n.record.Name)
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), parts.EndWithin)
		defer cancel()
		if err := cgroups.Kill(ctx, filepath.Join(n.CgroupParent, "kubepods")); err != nil {
			return fmt.Errorf("end the pods of a peer that was removed: %w", err)
		}
	}
	if err := datadir.WriteFarewell(n.DataDir, f); err != nil {
		n.log.WarnContext(ctx, "the next start has to ask again whether this is a peer", "err", err)
	}
	return datadir.ExplainGone(f, n.record.Name)
}
