package recovery

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/raftstore"
)

// errBeginsAnew ends a daemon that the guard must start again as another server.
var errBeginsAnew = errors.New("the peer is starting over as a new server of the store")

// rejoinAsNewServer makes this peer a new server of the store, because the data of the
// one it was are lost, and with them the votes and entries that it has
// promised to keep. The mesh must agree: the peer's record is changed through
// another peer, which needs a quorum without this one. So no acknowledged write
// is lost, and no second cluster comes into being. It returns why the daemon ends;
// the guard starts it again.
func (m *Member) rejoinAsNewServer(ctx context.Context, lost error) error {
	others := m.askVoters(ctx)
	if others == nil {
		return m.acceptLoss(filepath.Join(m.Machine.DataDir, datadir.RaftDir), lost)
	}
	if err := m.becomeNewServer(ctx); err != nil {
		return fmt.Errorf("%w; rejoin as a new server: %w; continue alone: %w", lost, err, others)
	}
	return errors.Join(errBeginsAnew, lost)
}

// becomeNewServer makes this peer the new server that its record names, or one that
// it names then. Each step can be repeated: an id that others may have been told
// of is kept until the peer has it, and nothing is taken away before they agree.
func (m *Member) becomeNewServer(ctx context.Context) error {
	if err := m.recordNextServer(); err != nil {
		return err
	}
	dir, next := filepath.Join(m.Machine.DataDir, datadir.RaftDir), m.Own.Read().Next
	if err := raftstore.Prepare(dir, next); err != nil {
		return err
	}
	if err := m.replaceServer(ctx, next); err != nil {
		return err
	}
	if err := raftstore.Create(dir, next); err != nil { // sets the old data aside
		return err
	}
	return m.Own.Change(func(r *datadir.Record) bool {
		r.ServerID, r.First, r.Next = next, false, ""
		return true
	})
}

// recordNextServer writes down that this peer must become another server, and which.
func (m *Member) recordNextServer() error {
	return m.Own.Change(func(r *datadir.Record) bool {
		if r.Next != "" {
			return false
		}
		r.Next = datadir.NewServerID()
		return true
	})
}

// WatchStore wraps the store's Run. That its data are not the mesh's is written down
// before anything else stops: upstream's API server exits the process when it
// has to stop while it starts, and the next start would find the same.
func (m *Member) WatchStore(run func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		err := run(ctx)
		if errors.Is(err, raftstore.ErrLost) {
			err = errors.Join(err, m.recordNextServer())
		}
		return err
	}
}

// askVoters returns nil if the mesh can decide nothing without this peer,
// because it is the only voter. All others must say so: a peer that was made a
// voter meanwhile knows it.
func (m *Member) askVoters(ctx context.Context) error {
	for _, other := range m.Own.Read().Seeds {
		there, err := roster.AskMesh(ctx, m.Keys.ConfigForPeer(other))
		if err != nil {
			return fmt.Errorf("ask %s for the other voters: %w", other.Name, err)
		}
		if !slices.Equal(there.Store.Voters, []string{string(m.Own.Read().ServerID)}) {
			return fmt.Errorf("%s knows of other voters: %v", other.Name, there.Store.Voters)
		}
	}
	return nil
}

// acceptLoss goes on with what is left of the only voter's data, if
// the operator has said so, and else says what can be done.
func (m *Member) acceptLoss(dir string, lost error) error {
	accept := filepath.Join(m.Machine.DataDir, datadir.AcceptFile)
	remedy := "restore " + dir + " (is its disk mounted?) and run `skein start`; " + adviseWithoutData(m.Own.Read().Seeds)
	if errors.Is(lost, raftstore.ErrDamaged) {
		if _, err := os.Stat(accept); err == nil {
			if err := errors.Join(raftstore.Salvage(dir), atomicfile.Remove(accept)); err != nil {
				return err
			}
			return fmt.Errorf("%w; the peer continues without the unreadable data", lost)
		}
		remedy += "; `touch " + accept + "` before `skein start` continues without the newest writes; a peer whose join was among them rejoins automatically"
	}
	return parts.Fatal(hint.Add(fmt.Errorf("this peer is the cluster's only voter: %w", lost), remedy))
}

// adviseWithoutData says what is left to do when the only voter's data are lost for good.
func adviseWithoutData(others []identity.PeerAddress) string {
	if len(others) == 0 {
		return "`skein reset` abandons the cluster and deletes this machine's volumes"
	}
	return fmt.Sprintf("if it is lost, run `skein recover` on %s, which has a copy, and then `skein start` here: this peer rejoins with its volumes", others[0].Name)
}

// replaceServer has any of the other peers record that this one is the server
// id from now on.
func (m *Member) replaceServer(ctx context.Context, id member.ServerID) error {
	var errs []error
	for _, other := range m.Own.Read().Seeds {
		peers, err := roster.NewClient(m.Keys.ConfigForPeer(other))
		if err == nil {
			err = recordServer(ctx, peers, string(m.Own.Read().Name), id)
		}
		if err == nil || parts.IsFatal(err) {
			return err
		}
		errs = append(errs, fmt.Errorf("ask %s: %w", other.Name, err))
	}
	return errors.Join(errs...)
}

func recordServer(ctx context.Context, peers roster.Client, name string, id member.ServerID) error {
	own, err := peers.Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) || err == nil && own.Spec.Leaving {
		return parts.Fatal(hint.Add(
			fmt.Errorf("the cluster no longer has the peer %s", name), "run `skein reset`, then `skein join` to add the machine as a new peer",
		))
	}
	if err != nil {
		return fmt.Errorf("read own record: %w", err)
	}
	own.Spec.ServerID = string(id)
	if _, err := peers.Update(ctx, own, metav1.UpdateOptions{}); err != nil {
		return fmt.Errorf("write own record: %w", err)
	}
	return nil
}

// SaveSeeds saves the addresses of the other peers for the next start. Once the mesh works with this peer
// as the server it is, which takes a verified replica to know, it need not become another one.
func (m *Member) SaveSeeds(all []*v1alpha1.Peer, isVerified func() bool) error {
	return m.Own.Change(func(r *datadir.Record) bool {
		before := *r
		r.Seeds = nil
		for _, one := range all {
			if one.Spec.Class == v1alpha1.Worker {
				continue // it can tell nothing of the mesh
			}
			if one.Name != string(r.Name) {
				r.Seeds = append(r.Seeds, roster.AddressOf(*one))
			} else if one.Spec.ServerID == string(r.ServerID) && isVerified() {
				r.Next = ""
			}
		}
		return r.Next != before.Next || !slices.Equal(r.Seeds, before.Seeds)
	})
}
