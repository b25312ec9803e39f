package leave

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/status"
	"skein.dev/skein/internal/mesh/roster"
)

// Scaler takes machines out of the mesh for the cluster autoscaler. It implements that part of nodegroup.Mesh.
type Scaler struct {
	// Self and Client lead to this peer's own API, with all rights.
	Self   *rest.Config
	Client kubernetes.Interface
	// FindPeer returns the record of a peer as this replica has it, or nil.
	FindPeer func(name string) *v1alpha1.Peer
}

// keptFullPeers is how many full peers the cluster autoscaler leaves at least: with fewer the
// loss of one stops the mesh.
const keptFullPeers = 3

// CheckRemovals implements nodegroup.Mesh.
func (s Scaler) CheckRemovals(ctx context.Context) func(name string) error {
	m, err := roster.MeshStatus(ctx, s.Client)
	return func(name string) error {
		if err != nil {
			return err
		}
		return checkRemoval(m, name)
	}
}

// checkRemoval returns why the mesh should not lose a peer, nil if it can. A worker can go unless its pods
// run on without its daemon.
func checkRemoval(m *status.Mesh, name string) error {
	if !m.Quorum {
		return errors.New("the cluster has no quorum")
	}
	if slices.ContainsFunc(m.Peers, func(p status.Peer) bool {
		return p.Name == name && !p.Stranger && (p.Health == string(member.Stopped) || p.Health == string(member.Restarting))
	}) {
		return errors.New("its daemon is stopped or restarting, and its pods are still running")
	}
	if !slices.ContainsFunc(m.Peers, func(p status.Peer) bool { return p.Name == name && !p.Worker && !p.Stranger }) {
		return nil
	}
	if name == m.Answered {
		return errors.New("the autoscaler itself runs there")
	}
	well := 0
	for _, p := range m.Peers {
		switch {
		case p.Name == name || p.Worker || p.Stranger:
		case p.Answers && p.Health == string(member.Alive) && p.Raft != "none" && p.Frozen == "" && !p.Diverged:
			well++
		case p.Raft == "voter" || p.Raft == "leader":
			return fmt.Errorf("it is a full peer, and the voter %s is not healthy", p.Name)
		}
	}
	if well < keptFullPeers {
		return fmt.Errorf("it is a full peer, and the store's quorum needs %d other healthy ones", keptFullPeers)
	}
	return nil
}

// Leave implements nodegroup.Mesh.
func (s Scaler) Leave(ctx context.Context, name string) error {
	return s.removePeer(ctx, name, false)
}

// Forget implements nodegroup.Mesh.
func (s Scaler) Forget(ctx context.Context, name string) error {
	return s.removePeer(ctx, name, true)
}

// removePeer does what `skein remove` does, but heeds PodDisruptionBudgets. It ends at once with
// the role: the next holder goes on, or the mesh undoes or completes it.
func (s Scaler) removePeer(role context.Context, name string, isOff bool) error {
	ctx, cancel := context.WithTimeout(role, removeWithin)
	defer cancel()
	m, err := roster.MeshStatus(ctx, s.Client)
	if err != nil {
		return err
	}
	answers := slices.ContainsFunc(m.Peers, func(p status.Peer) bool { return p.Name == name && !p.Stranger && isAnswering(p) })
	if isOff && answers {
		return fmt.Errorf("%s still answers, although its provider no longer has it", name)
	}
	if !isOff {
		if err := checkRemoval(m, name); err != nil || !answers {
			return err
		}
	}
	l, err := newLeaving([]*rest.Config{s.Self}, name, answers)
	if err != nil {
		return err
	}
	l.keep = l.keepOnPeer
	if p := s.FindPeer(name); p != nil { // what the last holder has changed is this one's to undo
		_ = json.Unmarshal([]byte(p.Annotations[removalAnnotation]), &l.progress) // mostly there is none
	}
	return l.leaveOrAbandon(ctx, role)
}
