package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/api/hint"
	"skein.dev/skein/guard"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/link"
	"skein.dev/skein/raftstore"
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
	if c.foundAddresses {
		if c.Addresses, err = r.ChooseAddresses(c.DataDir); err != nil {
			return err
		}
	}
	if r.Worker {
		return runWorker(ctx, c, r, version, log)
	}
	if err := finishSiblingJoin(c, r); err != nil {
		return err
	}
	keyring, err := c.keyringDir().Load()
	if err != nil {
		return parts.Fatal(err)
	}
	if err := carryOutRecovery(c, r, keyring); err != nil {
		return err
	}
	live := newLiveKeyring(keyring)
	certs := &certificates{config: c, record: r, keyring: live, log: log.With("component", "certificates")}
	c.adoptSettings(r.Settings)
	p := &peer{
		node:    node{Config: c, record: r, version: version, log: log, troubles: newTroubles()},
		keyring: live, certs: certs, links: &link.Links{},
	}
	p.failures = parts.NewFailures(c.StateDir)
	if err := p.writeIncarnation(keyring.Cluster.Incarnation); err != nil {
		return err
	}
	if p.sockets, err = guard.InheritedSockets(); err != nil {
		return err
	}
	go p.servePulse(ctx)
	if waitForClock(ctx, keyring.Signer(identity.Peers).Cert.NotBefore, log, p.failures.ReporterFor("clock")) != nil {
		return nil //nolint:nilerr // ctx has ended
	}
	if err := certs.renewDue(ctx); err != nil {
		return err
	}
	log.InfoContext(ctx, "peer starts", "peer", r.Name, "version", version, "addresses", c.Addresses)
	return p.runOrRejoin(ctx)
}

// runOrRejoin runs the peer, or makes it a new server of the store if it cannot be the old one.
func (p *peer) runOrRejoin(ctx context.Context) error {
	// Before anything else: the others do not speak to a peer by old keys.
	if removed, err := p.catchUpKeys(ctx, p.useKeyringAtStart); err != nil {
		return err
	} else if removed {
		return p.endRemovedPeer(ctx)
	}
	recovered := p.findRecoveredMesh(ctx, nil)
	if recovered != nil { // from now on only that mesh is asked
		p.record.Seeds = []identity.PeerAddress{recovered.at}
	}
	switch p.findStanding(ctx, asOfAny, asOfNow) {
	case standingRemoved:
		return p.endRemovedPeer(ctx)
	case standingForgotten:
		if err := p.askReadmission(ctx); err != nil {
			return err
		}
	case standingWorker:
		if err := p.restoreOwnSpec(ctx); err != nil {
			return err
		}
	case standingRecorded, standingUnclear:
	}
	if recovered != nil {
		if err := p.joinRecoveredMesh(ctx, recovered); err != nil {
			return err
		}
		return errBeginsAnew
	}
	if p.record.Next != "" {
		err := p.becomeNewServer(ctx)
		if err == nil {
			return errBeginsAnew
		}
		if parts.IsFatal(err) {
			return err
		}
		// Without this peer there may be no quorum to ask, and its data may be back.
		p.log.WarnContext(ctx, "the mesh cannot let this peer in as a new server yet, trying the old one's data", "err", err)
	}
	err := p.run(ctx)
	if errors.Is(err, errRemoved) {
		return p.endRemovedPeer(ctx)
	}
	if errors.Is(err, raftstore.ErrOtherVersion) {
		return parts.Fatal(hint.Add(err, "start the version of skein that ran here last; nothing was changed"))
	}
	if errors.Is(err, raftstore.ErrLost) && !errors.Is(err, parts.ErrEndless) && ctx.Err() == nil {
		return p.rejoinAsNewServer(ctx, err)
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
