package join

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"path/filepath"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/api/member"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/lib/statefile"
	"skein.dev/skein/link"
)

// joinAttempt has the server id and the private keys of a machine that joins. They are
// kept so that a join whose reply was lost can be repeated: by the keys the mesh
// recognizes the machine for which it has already spent the token.
type joinAttempt struct {
	ServerID member.ServerID         `json:"serverID"`
	Keys     map[identity.Use][]byte `json:"keys"`

	path    string
	resumed bool // it was made by an earlier call
}

// findAttempt returns the attempt that was begun in dataDir to join as a worker, or as a full
// peer, or another one.
func findAttempt(dataDir string, worker bool) (*joinAttempt, error) {
	a := &joinAttempt{path: filepath.Join(dataDir, datadir.AttemptFile)}
	err := statefile.Read(a.path, a)
	if err == nil && a.ServerID != "" && identity.IsWorkerRequest(a.Keys) == worker {
		a.resumed = true
		return a, nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !statefile.IsDamaged(err) {
		return nil, fmt.Errorf("read the previous join attempt: %w", err)
	}
	a.ServerID = datadir.NewServerID()
	if worker {
		a.Keys, err = identity.NewWorkerKey()
	} else {
		a.Keys, err = identity.JoinKeys()
	}
	return a, err
}

// writeOnce writes a down, before the mesh hears of it.
func (a *joinAttempt) writeOnce() error {
	if a.resumed {
		return nil
	}
	if err := datadir.MakePrivate(filepath.Dir(a.path)); err != nil {
		return err
	}
	if err := statefile.Write(a.path, a, statefile.Synced|statefile.IfChanged); err != nil {
		return fmt.Errorf("save the join attempt: %w", err)
	}
	return nil
}

// removeUnlessOpen removes the attempt when no repetition can need it: err is nil, or says that
// the mesh has certainly not admitted the machine.
func (a *joinAttempt) removeUnlessOpen(err error) error {
	if err != nil && (a.resumed || !surelyRefused(err)) {
		return nil
	}
	if err := atomicfile.Remove(a.path); err != nil {
		return fmt.Errorf("remove the join attempt: %w", err)
	}
	return nil
}

// surelyRefused says that the mesh was not reached, or has decided against
// the joiner before it spent anything on it.
func surelyRefused(err error) bool {
	if remote, ok := errors.AsType[*link.RemoteError](err); ok {
		return remote.Status < http.StatusInternalServerError
	}
	op, ok := errors.AsType[*net.OpError](err)
	return errors.Is(err, link.ErrPin) || ok && op.Op == "dial"
}
