package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/apiserver/registry"
	"skein.dev/skein/internal/backupfile"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/proxy/announce"
	"skein.dev/skein/raftstore"
)

// backupPath serves a backup of the cluster, behind authorization.
const backupPath = backupfile.Path

// Backup is the head of a backup: one line of JSON, after which follows the state of the
// store as [raftstore.Restore] takes it. It holds every secret of the cluster.
type Backup backupfile.Head

// backupServer serves backupPath.
type backupServer struct {
	peer *peer
	log  *slog.Logger
}

func (s *backupServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet {
		http.Error(w, "a backup is read by GET", http.StatusMethodNotAllowed)
		return
	}
	// Without a quorum there is no backup. After the first byte it would be too late for a 503.
	if isTheftHandled(s.peer.store.Local()) {
		http.Error(w, errTheftHandled.Error(), http.StatusConflict)
		return
	}
	if _, err := s.peer.store.Current(r.Context()); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	if err := s.peer.writeBackup(r.Context(), w); err != nil {
		s.log.WarnContext(r.Context(), "a backup was cut off", "err", err)
		panic(http.ErrAbortHandler) // the reader must not take it for whole
	}
}

// errTheftHandled refuses a backup that the thief might get.
var errTheftHandled = errors.New("all keys of the mesh are being replaced after a theft: ask again when that is done")

// writeBackup writes a backup of the cluster, as it is now, to w.
func (p *peer) writeBackup(ctx context.Context, w io.Writer) error {
	if isTheftHandled(p.store.Local()) {
		return errTheftHandled
	}
	ring, err := p.keyring.shareableKeyring(p.store.Local())
	if err != nil {
		return err
	}
	keys, err := ring.Bundle()
	if err != nil {
		return err
	}
	keys.Settings = p.record.Settings.Encode()
	b := Backup{Format: backupfile.Format, Created: time.Now().UTC().Truncate(time.Second), Version: p.version, Keys: keys}
	b.VIP = setting.FindVIP(p.store.Local())
	for _, name := range slices.Sorted(maps.Keys(p.membership.addressesByName())) {
		b.Peers = append(b.Peers, string(name))
	}
	if err := json.NewEncoder(w).Encode(b); err != nil {
		return fmt.Errorf("write head of the backup: %w", err)
	}
	_, err = p.store.WriteSnapshot(ctx, w)
	return err
}

// FetchBackup writes a backup of the cluster that cfg leads to, as it is now, to w.
func FetchBackup(ctx context.Context, cfg *rest.Config, w io.Writer) error {
	return backupfile.Fetch(ctx, cfg, w)
}

// ReadBackup reads the head of a backup, and returns it with a reader of the state that
// follows.
func ReadBackup(in io.Reader) (*Backup, io.Reader, error) {
	head, state, err := backupfile.Read(in)
	return (*Backup)(head), state, err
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
	c.adoptSettings(s)
	if err := c.checkVIPFlag(); err != nil {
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
		return fmt.Errorf("begin to restore: %w", err)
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
	if err := c.keyringDir().Create(keyring); err != nil {
		return err
	}
	id := datadir.NewServerID()
	if err := restoreStore(c, id, keyring.Cluster.Incarnation, state); err != nil {
		return err
	}
	// Only now: a damaged backup must not cost the kubeconfig that was there.
	if err := c.writeFirstPeer(keyring, id, now); err != nil {
		return err
	}
	if err := atomicfile.Remove(unfinished); err != nil {
		return fmt.Errorf("finish the restored peer: %w", err)
	}
	return nil
}

// restoreStore makes the peer's store of the state of a backup, without what is the old
// machines' own: their records, pod ranges and Nodes, and the addresses that they answer for.
func restoreStore(c Config, id member.ServerID, incarnation string, state io.Reader) error {
	dir := filepath.Join(c.DataDir, datadir.RaftDir)
	if err := raftstore.Create(dir, id); err != nil {
		return err
	}
	_, err := raftstore.Restore(raftstore.Config{Dir: dir, ServerID: id, Name: member.Name(c.Name)}, incarnation, state,
		podCIDRKeys, knownPeerKeys, rotationPeerKeys, announce.OwnerKeys, setting.Key(setting.VIP),
		registry.StorePrefix(v1alpha1.SchemeGroupVersion.WithResource("peers").GroupResource()),
		registry.StorePrefix(schema.GroupResource{Resource: "nodes"}),
	)
	if err != nil {
		return fmt.Errorf("restore the state of the backup: %w", err)
	}
	return nil
}
