package daemon

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/noproxy"
	"skein.dev/skein/raftstore"
)

// errBeginsAnew ends a daemon that the guard must start again as another server.
var errBeginsAnew = errors.New("the peer begins anew as another server of the store")

// rejoinAsNewServer makes this peer a new server of the store, because the data of the
// one it was are lost, and with them the votes and entries that it has
// promised to keep. The mesh must agree: the peer's record is changed through
// another peer, which needs a quorum without this one. So no acknowledged write
// is lost, and no second cluster comes into being. It returns why the daemon ends;
// the guard starts it again.
func (p *peer) rejoinAsNewServer(ctx context.Context, lost error) error {
	others := p.askVoters(ctx)
	if others == nil {
		return p.acceptLoss(filepath.Join(p.DataDir, datadir.RaftDir), lost)
	}
	if err := p.becomeNewServer(ctx); err != nil {
		return fmt.Errorf("%w; come back as a new server: %w; go on alone: %w", lost, err, others)
	}
	return errors.Join(errBeginsAnew, lost)
}

// becomeNewServer makes this peer the new server that its record names, or one that
// it names then. Each step can be repeated: an id that others may have been told
// of is kept until the peer has it, and nothing is taken away before they agree.
func (p *peer) becomeNewServer(ctx context.Context) error {
	if err := p.recordNextServer(); err != nil {
		return err
	}
	return switchServer(ctx, p.DataDir, p.record, p.replaceServer)
}

// switchServer has announce tell the mesh of the next server that r names, sets the data of the
// present one aside, and makes r that of the next.
func switchServer(ctx context.Context, dataDir string, r *datadir.Record, announce func(context.Context, member.ServerID) error) error {
	dir, now := filepath.Join(dataDir, datadir.RaftDir), *r
	if err := raftstore.Prepare(dir, now.Next); err != nil {
		return err
	}
	if err := announce(ctx, now.Next); err != nil {
		return err
	}
	if err := raftstore.Create(dir, now.Next); err != nil {
		return err
	}
	now.ServerID, now.First, now.Next = now.Next, false, ""
	if err := now.Write(dataDir); err != nil {
		return err
	}
	*r = now
	return nil
}

// recordNextServer writes down that this peer must become another server, and which.
func (p *peer) recordNextServer() error {
	p.recordMu.Lock()
	defer p.recordMu.Unlock()
	if p.record.Next != "" {
		return nil
	}
	now := *p.record
	now.Next = datadir.NewServerID()
	if err := now.Write(p.DataDir); err != nil {
		return err
	}
	p.record.Next = now.Next
	return nil
}

// runStore runs the store. That its data are not the mesh's is written down
// before anything else stops: upstream's API server exits the process when it
// has to stop while it starts, and the next start would find the same.
func (p *peer) runStore(ctx context.Context) error {
	err := p.store.Run(ctx)
	if errors.Is(err, raftstore.ErrLost) {
		err = errors.Join(err, p.recordNextServer())
	}
	return err
}

// askVoters returns nil if the mesh can decide nothing without this peer,
// because it is the only voter. All others must say so: a peer that was made a
// voter meanwhile knows it.
func (p *peer) askVoters(ctx context.Context) error {
	for _, other := range p.record.Seeds {
		m, err := askMesh(ctx, p.configForPeer(other))
		if err != nil {
			return fmt.Errorf("ask %s who else votes: %w", other.Name, err)
		}
		if !slices.Equal(m.Store.Voters, []string{string(p.record.ServerID)}) {
			return fmt.Errorf("%s knows of other voters: %v", other.Name, m.Store.Voters)
		}
	}
	return nil
}

// configForPeer returns the configuration of a client for another peer's API, as administrator. It needs no API server here.
func (p *peer) configForPeer(other identity.PeerAddress) *rest.Config {
	admin := p.certs.currentPair(identity.UseAdmin)
	return noproxy.Bypass(&rest.Config{
		Host: "https://" + other.Address, Timeout: 10 * time.Second,
		TLSClientConfig: rest.TLSClientConfig{CAData: p.keyring.Load().CAPEM(identity.Serving), CertData: admin.Chain, KeyData: admin.Key},
	})
}

// acceptLoss goes on with what is left of the only voter's data, if
// the operator has said so, and else says what can be done.
func (p *peer) acceptLoss(dir string, lost error) error {
	accept := filepath.Join(p.DataDir, datadir.AcceptFile)
	remedy := "put back " + dir + " (is its disk mounted?) and say `skein start`; " + adviseWithoutData(p.record.Seeds)
	if errors.Is(lost, raftstore.ErrDamaged) {
		if _, err := os.Stat(accept); err == nil {
			if err := errors.Join(raftstore.Salvage(dir), atomicfile.Remove(accept)); err != nil {
				return err
			}
			return fmt.Errorf("%w; the peer goes on without what cannot be read", lost)
		}
		remedy += "; `touch " + accept + "` before `skein start` goes on without the newest writes; a peer that joined in them comes back by itself"
	}
	return parts.Fatal(hint.Add(fmt.Errorf("this peer alone decides for the cluster: %w", lost), remedy))
}

// adviseWithoutData says what is left to do when the only voter's data are lost for good.
func adviseWithoutData(others []identity.PeerAddress) string {
	if len(others) == 0 {
		return "`skein reset` gives the cluster up, and deletes this machine's volumes"
	}
	return fmt.Sprintf("if it is lost, say `skein recover` on %s, which has a copy, and then `skein start` here: this peer comes back with its volumes", others[0].Name)
}

// replaceServer has any of the other peers record that this one is the server
// id from now on.
func (p *peer) replaceServer(ctx context.Context, id member.ServerID) error {
	var errs []error
	for _, other := range p.record.Seeds {
		peers, err := newPeerClient(p.configForPeer(other))
		if err == nil {
			err = recordServer(ctx, peers, string(p.record.Name), id)
		}
		if err == nil || parts.IsFatal(err) {
			return err
		}
		errs = append(errs, fmt.Errorf("ask %s: %w", other.Name, err))
	}
	return errors.Join(errs...)
}

func recordServer(ctx context.Context, peers peerClient, name string, id member.ServerID) error {
	own, err := peers.Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) || err == nil && own.Spec.Leaving {
		return parts.Fatal(hint.Add(
			fmt.Errorf("the mesh has no peer %s any more", name), "`skein reset` makes room for a new one, `skein join` lets it in",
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

// saveSeeds saves the addresses of the other peers for the next start. Once the mesh
// works with this peer as the server it is, it need not become another one.
func (p *peer) saveSeeds(all []*v1alpha1.Peer) error {
	p.recordMu.Lock()
	defer p.recordMu.Unlock()
	now := *p.record
	now.Seeds = nil
	for _, one := range all {
		if one.Spec.Class == v1alpha1.Worker {
			continue // it can tell nothing of the mesh
		}
		if one.Name != string(p.record.Name) {
			now.Seeds = append(now.Seeds, addressOf(*one))
		} else if one.Spec.ServerID == string(p.record.ServerID) && p.store.Verified() {
			now.Next = ""
		}
	}
	if now.Next == p.record.Next && slices.Equal(now.Seeds, p.record.Seeds) {
		return nil
	}
	if err := now.Write(p.DataDir); err != nil {
		return err
	}
	p.record.Seeds, p.record.Next = now.Seeds, now.Next
	return nil
}
