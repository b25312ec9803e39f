package snapshot

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"path/filepath"
	"time"

	"k8s.io/apimachinery/pkg/runtime/schema"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/api/store"
	"skein.dev/skein/apiserver/registry"
	"skein.dev/skein/internal/backupfile"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/mesh/keys"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/proxy/announce"
	"skein.dev/skein/raftstore"
)

// Store is the replicated store, which can write out its whole state.
type Store interface {
	store.Store
	WriteSnapshot(context.Context, io.Writer) (store.Revision, error)
}

// Writer writes backups, and serves them at backupfile.Path, behind authorization.
type Writer struct {
	Store    Store
	Keyring  *keys.Keyring
	Settings datadir.Settings
	Version  string
	// ListPeers returns the records as this replica has them, sorted by name.
	ListPeers func() []*v1alpha1.Peer
	Log       *slog.Logger
}

func (s *Writer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet {
		http.Error(w, "only GET is allowed", http.StatusMethodNotAllowed)
		return
	}
	// Without a quorum there is no backup. After the first byte it would be too late for a 503.
	if keys.IsTheftHandled(s.Store.Local()) {
		http.Error(w, errTheftHandled.Error(), http.StatusConflict)
		return
	}
	if _, err := s.Store.Current(r.Context()); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	if err := s.WriteBackup(r.Context(), w); err != nil {
		s.Log.WarnContext(r.Context(), "a backup was interrupted", "err", err)
		panic(http.ErrAbortHandler) // the reader must not take it for whole
	}
}

// errTheftHandled refuses a backup that the thief might get.
var errTheftHandled = errors.New("all keys of the cluster are being replaced after a compromise: try again when that is done")

// WriteBackup writes a backup of the cluster, as it is now, to w.
func (s *Writer) WriteBackup(ctx context.Context, w io.Writer) error {
	if keys.IsTheftHandled(s.Store.Local()) {
		return errTheftHandled
	}
	ring, err := s.Keyring.Shareable(s.Store.Local())
	if err != nil {
		return err
	}
	bundle, err := ring.Bundle()
	if err != nil {
		return err
	}
	bundle.Settings = s.Settings.Encode()
	b := backupfile.Head{Format: backupfile.Format, Created: time.Now().UTC().Truncate(time.Second), Version: s.Version, Keys: bundle}
	b.VIP = setting.FindVIP(s.Store.Local())
	for _, one := range s.ListPeers() {
		b.Peers = append(b.Peers, one.Name)
	}
	if err := json.NewEncoder(w).Encode(b); err != nil {
		return fmt.Errorf("write the backup's header: %w", err)
	}
	_, err = s.Store.WriteSnapshot(ctx, w)
	return err
}

// RestoreStore makes the peer's store of the state of a backup, without what is the old
// machines' own: their records, pod ranges and Nodes, and the addresses that they answer for.
func RestoreStore(c datadir.Machine, id member.ServerID, incarnation string, state io.Reader) error {
	dir := filepath.Join(c.DataDir, datadir.RaftDir)
	if err := raftstore.Create(dir, id); err != nil {
		return err
	}
	_, err := raftstore.Restore(raftstore.Config{Dir: dir, ServerID: id, Name: member.Name(c.Name)}, incarnation, state,
		roster.PodCIDRKeys, roster.KnownPeerKeys, keys.RotationPeerKeys, announce.OwnerKeys, setting.Key(setting.VIP),
		registry.StorePrefix(v1alpha1.SchemeGroupVersion.WithResource("peers").GroupResource()),
		registry.StorePrefix(schema.GroupResource{Resource: "nodes"}),
	)
	if err != nil {
		return fmt.Errorf("restore the state of the backup: %w", err)
	}
	return nil
}
