package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/api/member"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/mesh/snapshot"
)

// Create makes the data directory of a new cluster's first peer: its keyring,
// certificates and administrator's kubeconfig. c must be complete. It starts
// nothing, and when it fails it removes what it has made, and nothing else.
func Create(ctx context.Context, c Config, now time.Time) (err error) {
	if err := datadir.CheckUnused(c.DataDir); err != nil {
		return err
	}
	if err := datadir.CheckNoStore(c.DataDir); err != nil {
		return err
	}
	if err := config.CheckVIP(c); err != nil {
		return err
	}
	if err := errors.Join(Check(ctx, c), ProbeEngine(ctx, c)); err != nil {
		return err
	}
	if err := datadir.MakePrivate(c.DataDir); err != nil {
		return err
	}
	if err := datadir.SetRemainsAside(c.DataDir); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, datadir.RemoveUnfinished(c.DataDir))
		}
	}()
	keyring, err := identity.NewKeyring(now)
	if err != nil {
		return err
	}
	if err := config.DescribeMachine(c).Keys().Create(keyring); err != nil {
		return err
	}
	return writeFirstPeer(c, keyring, datadir.NewServerID(), now)
}

// writeFirstPeer writes the certificates, the administrator's kubeconfig and the record of a
// cluster's first peer. The keyring must be there.
func writeFirstPeer(c Config, keyring *identity.Keyring, id member.ServerID, now time.Time) error {
	r := &datadir.Record{
		Name: member.Name(c.Name), ServerID: id, First: true,
		Settings: config.ExtractSettings(c), SANs: c.TLSSANs,
	}
	if !c.APIOnly() {
		var err error
		if r.PodCIDRs, err = roster.NthPodCIDRs(r.Settings.ClusterCIDRs, 0); err != nil {
			return err
		}
	}
	certs, _, err := config.DescribeMachine(c).Keys().Ensure(keyring, r.DescribeMachine(c.Addresses), now)
	if err != nil {
		return err
	}
	if err := datadir.WriteKubeconfig(config.DescribeMachine(c), keyring.CAPEM(identity.Serving), "admin", certs[identity.UseAdmin]); err != nil {
		return err
	}
	return r.CreateFiles(config.DescribeMachine(c), c.Save)
}

// CreateFrom makes the data directory of the first peer of a cluster that goes on with the
// state and the keys of a backup. c must be complete; its cluster-wide settings are replaced
// by the backup's. It starts nothing, and when it fails it removes what it has made, and nothing else.
//
// The old peers are no part of the new cluster: those that still run go on as they were, and
// may join anew after a reset. So it has no virtual address but c.VIP: at the old one, clients of the
// old cluster would take it for theirs.
func CreateFrom(ctx context.Context, c Config, b *Backup, state io.Reader, now time.Time) (err error) {
	if err := datadir.CheckUnused(c.DataDir); err != nil {
		return err
	}
	unfinished := filepath.Join(c.DataDir, datadir.RestoringFile)
	if _, err := os.Stat(unfinished); err != nil { // else the store is that of a call that was cut off
		if err := datadir.CheckNoStore(c.DataDir); err != nil {
			return err
		}
	}
	s, err := datadir.DecodeSettings(b.Keys.Settings)
	if err != nil {
		return err
	}
	config.AdoptSettings(&c, s)
	if err := config.CheckVIP(c); err != nil {
		return err
	}
	if err := Check(ctx, c); err != nil {
		return err
	}
	if err := datadir.MakePrivate(c.DataDir); err != nil {
		return err
	}
	if err := datadir.SetRemainsAside(c.DataDir); err != nil {
		return err
	}
	if err := atomicfile.WriteSynced(unfinished, nil, 0o600); err != nil {
		return fmt.Errorf("start the restore: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, datadir.RemoveUnfinished(c.DataDir))
		}
	}()
	keyring, err := b.Keys.Keyring()
	if err != nil {
		return err
	}
	keyring.Cluster = keyring.Cluster.Restored()
	if err := config.DescribeMachine(c).Keys().Create(keyring); err != nil {
		return err
	}
	id := datadir.NewServerID()
	if err := snapshot.RestoreStore(config.DescribeMachine(c), id, keyring.Cluster.Incarnation, state); err != nil {
		return err
	}
	// Only now: a damaged backup must not cost the kubeconfig that was there.
	if err := writeFirstPeer(c, keyring, id, now); err != nil {
		return err
	}
	if err := atomicfile.Remove(unfinished); err != nil {
		return fmt.Errorf("finish the restore: %w", err)
	}
	return nil
}
