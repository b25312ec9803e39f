package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/guard"
	"skein.dev/skein/internal/host/cgroups"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/hostaddr"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/host/teardown"
	"skein.dev/skein/internal/mesh/leave"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/network"
)

// base is what the daemon of a full peer or a worker knows before it has any component.
type base struct {
	Config
	machine  datadir.Machine // the part of Config that the protocols take
	record   *datadir.Record // identity and cluster-wide settings, as they were at the start
	own      *datadir.Own    // the record as it is now, with the last known peers
	version  string
	log      *slog.Logger
	troubles *troubles       // parts that keep failing, as conditions of the Node
	failures *parts.Failures // parts that fail now, for `skein start`
	sockets  []*os.File      // of the cluster DNS, from the guard; may be none
}

// newBase replaces c's cluster-wide settings with those of r, and takes over the guard's sockets.
func newBase(c Config, r *datadir.Record, version string, log *slog.Logger) (*base, error) {
	config.AdoptSettings(&c, r.Settings)
	failures := parts.NewFailures(c.StateDir)
	sockets, err := guard.InheritedSockets()
	if err != nil {
		return nil, err
	}
	return &base{
		Config: c, machine: config.DescribeMachine(c), record: r, own: datadir.NewOwn(c.DataDir, r),
		version: version, log: log, troubles: newTroubles(), failures: failures, sockets: sockets,
	}, nil
}

// attachReporters makes each part report its failures on the Node and to `skein start`.
func (b *base) attachReporters(all []Part) []Part {
	for i := range all {
		all[i].Report, all[i].Note = b.troubles.reporterFor(all[i].Name), b.failures.ReporterFor(all[i].Name)
	}
	return all
}

// servePulse answers the guard's liveness checks. Each calls takeLocks, so a daemon in a deadlock does not answer.
func (b *base) servePulse(ctx context.Context, takeLocks func()) {
	if err := guard.ServePulse(ctx, b.StateDir, takeLocks); err != nil {
		b.log.WarnContext(ctx, "cannot serve the guard's liveness checks", "err", err)
	}
}

// eventSource returns the source of events that a component of this machine reports.
func (b *base) eventSource(part string) corev1.EventSource {
	return corev1.EventSource{Component: part, Host: string(b.record.Name)}
}

// listNodeAddresses returns the addresses of this machine's Node.
func (b *base) listNodeAddresses() []netip.Addr {
	if b.record.BehindNAT {
		return []netip.Addr{network.AddressBehindNAT(b.record.PodCIDRs)}
	}
	return b.Addresses
}

// listSeedAddresses returns the addresses at which the other peers were last dialed.
func (b *base) listSeedAddresses() []netip.Addr { return hostaddr.OfPeers(b.own.Read().Seeds) }

// followAddresses ends the daemon when the machine has moved. Addresses that a flag has set only change with it.
func (b *base) followAddresses(ctx context.Context) error {
	if !b.machine.FoundAddresses {
		<-ctx.Done()
		return nil
	}
	return hostaddr.Follow(ctx, hostaddr.Config{Own: b.Addresses, Pods: b.ClusterCIDRs, Others: b.listSeedAddresses, Log: b.log})
}

// writeIncarnation writes the file from which the guard tells other peers the incarnation.
func (b *base) writeIncarnation(incarnation string) error {
	path := filepath.Join(b.StateDir, datadir.IncarnationFile)
	if err := atomicfile.Write(path, []byte(incarnation), 0o600); err != nil {
		return fmt.Errorf("write incarnation: %w", err)
	}
	return nil
}

// endRemovedPeer ends the pods of this peer, which the others have removed and which run
// elsewhere now, writes that down, and returns why the daemon does not start again.
// In this order: a daemon that is killed in between finds out once more.
func (b *base) endRemovedPeer(ctx context.Context) error {
	f := &datadir.Farewell{Since: time.Now(), Removed: true}
	if !b.APIOnly() {
		left := leave.HasLeftByItself(b.DataDir)
		b.failures.ReporterFor("membership")(fmt.Errorf("%w, so it stops its pods", roster.ErrRemoved)) // for who has started it
		if err := teardown.StopRemovedPods(ctx, config.ForTeardown(b.Config)); err != nil {
			b.log.DebugContext(ctx, "some containers did not stop gracefully", "err", err)
		}
		if left && ctx.Err() != nil { // `skein leave` has stopped the daemon, and goes on with them
			return datadir.ExplainGone(&datadir.Farewell{Since: f.Since}, b.record.Name)
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), parts.EndWithin)
		defer cancel()
		if err := cgroups.Kill(ctx, filepath.Join(b.CgroupParent, "kubepods")); err != nil {
			return fmt.Errorf("kill the pods of a removed peer: %w", err)
		}
	}
	if err := datadir.WriteFarewell(b.DataDir, f); err != nil {
		b.log.WarnContext(ctx, "cannot record the removal, the next start will check the membership again", "err", err)
	}
	return datadir.ExplainGone(f, b.record.Name)
}
