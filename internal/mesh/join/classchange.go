package join

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"k8s.io/client-go/kubernetes"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/mesh/fence"
	"skein.dev/skein/internal/mesh/leave"
	"skein.dev/skein/link"
	"skein.dev/skein/localdisk"
)

// ClassChange makes a worker a full peer, or a full peer a worker, while its containers run:
//
//	BeginClassChange → the caller stops the daemon → Run → Close → the caller starts it
//
// To the mesh the machine is a joiner that shows the key of the peer that has its name. What the
// mesh replies is made ready beside the present peer and then put in its place. Until then the
// machine is what it was, whatever fails.
type ClassChange struct {
	config  Applicant // as the peer is now
	record  *datadir.Record
	token   identity.Token
	key     []byte // of its present certificate
	say     func(string)
	helpers *leave.Helpers // of a full peer: the others, which have its pods on record
	release func()
}

// ClassRequest asks for a [ClassChange].
type ClassRequest struct {
	Machine datadir.Machine // only its directories count
	// Load reads the peer's configuration. It is called once an earlier change has been finished.
	Load   func() (Applicant, error)
	Token  string
	Worker bool // it is to be a worker; else a full peer
	Say    func(string)
}

// BeginClassChange finds out whether the peer can become what req says. Nothing has been changed when it fails.
func BeginClassChange(ctx context.Context, req ClassRequest) (_ *ClassChange, err error) {
	c, worker := req.Machine, req.Worker
	t, err := identity.ParseToken(req.Token)
	if err != nil {
		return nil, err
	}
	if err := FinishClassChange(c); err != nil {
		return nil, err
	}
	r, err := datadir.LoadRecord(c.DataDir)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(datadir.CheckMember(c.DataDir, r.Name), judgeClass(r, t, worker)); err != nil {
		return nil, err
	}
	x := &ClassChange{record: r, token: t, say: req.Say}
	if x.config, err = req.Load(); err != nil {
		return nil, err
	}
	if x.config.FoundAddresses && len(r.Addresses) > 0 {
		x.config.Addresses = r.Addresses
	}
	if x.release, err = datadir.Lock(c.StateDir); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, x.Close())
		}
	}()
	if worker {
		if x.helpers, err = leave.CheckDemotion(ctx, x.config.Machine, x.config.Volumes); err != nil {
			return nil, err
		}
	}
	own, err := x.config.Keys().Pair(ownUse(r.Worker))
	if err != nil {
		return nil, err
	}
	x.key = own.Key
	if err := x.tryFullPeers(func(j *joiner) error { return j.askAdmission(ctx) }); err != nil {
		return nil, err
	}
	return x, datadir.MakePrivate(unfinishedPath(x.config.Machine))
}

// judgeClass returns why the peer cannot become a worker, or a full peer, with the token.
func judgeClass(r *datadir.Record, t identity.Token, worker bool) error {
	is := map[bool]string{true: "worker", false: "full peer"}
	switch {
	case r.Worker == worker:
		return hint.Add(fmt.Errorf("%s is already a %s", r.Name, is[worker]), "`skein start --detach` starts it if it is not running")
	case t.Worker && !worker:
		return hint.Add(errors.New("the token admits workers only"), "`skein token create` creates one for a full peer")
	case !t.Worker && worker:
		return hint.Add(errors.New("the token is not a worker token"), "`skein token create --worker` creates one")
	}
	return nil
}

// ownUse returns the use of the certificate by whose key the mesh knows the machine.
func ownUse(worker bool) identity.Use {
	if worker {
		return identity.UseWorker
	}
	return identity.UsePeer
}

// Run has the mesh admit the machine in its new role, and makes the data directory that of the new
// peer. The daemon must have stopped. If Run fails the peer can be started as what it was.
func (x *ClassChange) Run(ctx context.Context, now time.Time) error {
	if x.helpers != nil { // what follows is done again if it starts as a full peer
		if err := x.helpers.Ask(ctx, func(ctx context.Context, client kubernetes.Interface) error {
			return errors.Join(fence.Release(ctx, x.config.Machine, client), localdisk.Withdraw(ctx, client, x.config.Name))
		}); err != nil {
			return err
		}
	}
	if err := x.tryFullPeers(func(j *joiner) error { return j.joinCluster(ctx, now) }); err != nil {
		if !surelyRefused(err) {
			err = hint.Append(err, "run the command again with the same token")
		}
		return err
	}
	if x.helpers != nil {
		x.say("waiting for the other peers to take over its vote")
		if err := x.waitVoteless(ctx); err != nil {
			return hint.Add(err, "run the command again with the same token")
		}
	}
	next := nextPath(x.config.Machine)
	if err := atomicfile.Rename(unfinishedPath(x.config.Machine), next); err != nil {
		return fmt.Errorf("prepare the new peer: %w", err)
	}
	return placeNextPeer(x.config.Machine)
}

// Close lets others start the peer. It removes what is left of a change that has failed.
func (x *ClassChange) Close() error {
	defer x.release()
	if err := os.RemoveAll(unfinishedPath(x.config.Machine)); err != nil {
		return fmt.Errorf("clean up the unfinished promotion or demotion: %w", err)
	}
	return nil
}

// tryFullPeers asks one full peer after the other, until one has decided.
func (x *ClassChange) tryFullPeers(ask func(*joiner) error) error {
	next := x.config
	next.DataDir = unfinishedPath(x.config.Machine)
	next.Kubeconfig = filepath.Join(next.DataDir, nextKubeconfig)
	var errs []error
	for _, p := range x.record.Seeds {
		at, err := netip.ParseAddrPort(p.Address)
		if err == nil {
			err = ask(&joiner{Applicant: next, token: x.token, at: at, say: x.say, key: x.key})
		}
		if err == nil || !isOnePeersFault(err) {
			return err
		}
		errs = append(errs, fmt.Errorf("%s: %w", p.Name, err))
	}
	return hint.Add(fmt.Errorf("no full peer can admit %s now: %w", x.record.Name, errors.Join(errs...)), "`skein status` on one of them shows what is wrong")
}

// isOnePeersFault reports whether another full peer may admit the machine: the one that was asked
// does not answer, has no quorum, or died over its reply.
func isOnePeersFault(err error) bool {
	if remote, ok := errors.AsType[*link.RemoteError](err); ok {
		return remote.Status >= 500
	}
	_, unreached := errors.AsType[net.Error](err)
	return unreached || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}

const (
	// votelessWithin bounds the wait for the others to go on without this peer's vote.
	votelessWithin = 30 * time.Second
	votelessCheck  = 200 * time.Millisecond
)

// waitVoteless waits until the store's leader has removed this peer's server. Before that a
// majority may need its data.
func (x *ClassChange) waitVoteless(ctx context.Context) error {
	for end := time.Now().Add(votelessWithin); ; {
		around, err := leave.LookAround(ctx, x.config.Machine)
		if err != nil {
			return err
		}
		if m := around.There; m != nil && m.Quorum && !slices.Contains(m.Store.Voters, string(x.record.ServerID)) {
			return nil
		}
		if time.Now().After(end) {
			return fmt.Errorf("the other peers still need the vote of %s", x.record.Name)
		}
		if err := sleep.For(ctx, votelessCheck); err != nil {
			return err
		}
	}
}
