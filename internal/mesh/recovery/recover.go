package recovery

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/status"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/lib/statefile"
	"skein.dev/skein/raftstore"
)

// Recovery describes the data with which a mesh without a quorum would go on.
type Recovery struct {
	// Lost are the peers that do not answer, Others those that do: they come back by
	// themselves as new servers of the store.
	Lost, Others []string
	// Witnesses have no part in the mesh afterwards.
	Witnesses []string
}

// Plan decides whether the mesh may go on from the peer here alone, by what that
// peer says of it. It refuses while a quorum can be reached, and where the log of another
// peer reaches further. Of peers whose logs are equal only the first by name may go on:
// all of them may be asked at once.
func Plan(m *status.Mesh, here string) (*Recovery, error) {
	if m.Quorum {
		return nil, errors.New("the cluster has a quorum: there is nothing to recover")
	}
	var plan Recovery
	var own, best *status.Peer
	voters, answering := 0, 0
	for i, p := range m.Peers {
		if p.Worker { // it has no writes, and finds the mesh again
			continue
		}
		if p.Votes() {
			voters++
		}
		if !p.Answers {
			plan.Lost = append(plan.Lost, p.Name)
			continue
		}
		if p.Votes() {
			answering++
		}
		if p.Name == here {
			own = &m.Peers[i]
		} else {
			plan.Others = append(plan.Others, p.Name)
		}
		if p.LogEnd != nil && (best == nil || isBetterSurvivor(&p, best)) {
			best = &m.Peers[i]
		}
	}
	why := "`skein status` shows what prevents it"
	for _, w := range m.Witnesses {
		plan.Witnesses = append(plan.Witnesses, w.Name)
		if w.Votes() {
			voters++
		}
		if w.Votes() && w.Answers {
			answering++
			why = "if there is no leader in a minute, the witness lacks entries that this peer needs: start the other peer, or stop the witness and run this again, which discards all writes since " + here + " was last online"
		}
	}
	switch {
	case own == nil || own.LogEnd == nil:
		return nil, fmt.Errorf("the store of %s does not report its last log entry", here)
	case own.Frozen != "":
		return nil, fmt.Errorf("%s cannot read the end of its log: %s", here, own.Frozen)
	case voters > 0 && answering > voters/2:
		return nil, hint.Add(fmt.Errorf("%d of %d voters answer: that is a quorum, so they will elect a leader on their own", answering, voters), why)
	case own.LogEnd.Compare(*best.LogEnd) < 0:
		return nil, hint.Add(
			fmt.Errorf("%s has writes that %s lacks: its log ends at entry %d of term %d, this peer's at %d of %d",
				best.Name, here, best.LogEnd.Index, best.LogEnd.Term, own.LogEnd.Index, own.LogEnd.Term),
			"run `skein recover` on "+best.Name,
		)
	case best != own:
		return nil, hint.Add(
			fmt.Errorf("%s has the same writes as %s, and only one peer may recover the cluster: the first by name", best.Name, here),
			"run `skein recover` on "+best.Name+"; this peer then rejoins automatically",
		)
	}
	return &plan, nil
}

// isBetterSurvivor reports whether the mesh should rather go on from p than from other. Both say how
// far their logs reach.
func isBetterSurvivor(p, other *status.Peer) bool {
	if order := p.LogEnd.Compare(*other.LogEnd); order != 0 {
		return order > 0
	}
	if (p.Frozen == "") != (other.Frozen == "") { // one that cannot read its log would refuse
		return p.Frozen == ""
	}
	return p.Name < other.Name
}

// String says what the recovery does, and what it rests on.
func (r *Recovery) String() string {
	out := "the cluster continues from this peer's data alone; recent writes that only other peers had are lost"
	if len(r.Lost) > 0 {
		out += fmt.Sprintf(". Make sure that %s cannot keep running together elsewhere: their writes would be lost when they reconnect to this cluster", strings.Join(slices.Concat(r.Lost, r.Witnesses), ", "))
	}
	if len(r.Witnesses) > 0 {
		out += ". If this peer was offline before the other was lost, all writes since then are lost, whatever the witness has; the witness must join again"
	}
	return out
}

// Request has the next start of the peer, which must not run, make it the only voter
// of a new incarnation of its mesh.
func Request(c datadir.Machine) error {
	keyring, err := c.Keys().Load()
	if err != nil {
		return err
	}
	path := filepath.Join(c.DataDir, datadir.RecoverFile)
	if err := statefile.Write(path, keyring.Cluster.Recovered(), statefile.Synced|statefile.IfChanged); err != nil {
		return fmt.Errorf("save the recovery request: %w", err)
	}
	return nil
}

// CarryOut does what Request asked for, if it did. The other peers refuse
// this one once its keyring names the new incarnation, so that comes after the new state
// and before anybody is spoken to. A daemon that is killed in between does it again.
func CarryOut(c datadir.Machine, r *datadir.Record, keyring *identity.Keyring) error {
	path := filepath.Join(c.DataDir, datadir.RecoverFile)
	var next identity.Cluster
	err := statefile.Read(path, &next)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read the recovery request: %w", err)
	}
	if _, err := raftstore.Recover(raftstore.Config{Dir: filepath.Join(c.DataDir, datadir.RaftDir), ServerID: r.ServerID, Name: r.Name}, next.Incarnation); err != nil {
		return parts.Fatal(errors.Join(fmt.Errorf("recover the cluster from this peer: nothing was changed: %w", err), atomicfile.Remove(path)))
	}
	if err := c.Keys().SetCluster(next); err != nil {
		return err
	}
	keyring.Cluster = next
	if err := atomicfile.Remove(path); err != nil {
		return fmt.Errorf("record that the cluster was recovered: %w", err)
	}
	return nil
}
