package daemon

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/status"
	"skein.dev/skein/controllers/nodegroup"
	"skein.dev/skein/controllers/nodegroup/plan"
	"skein.dev/skein/sched"
)

// keptFullPeers is how many full peers the cluster autoscaler leaves at least: with fewer the
// loss of one stops the mesh.
const keptFullPeers = 3

// configureNodeGroups returns what the cluster autoscaler needs of this peer.
func (p *peer) configureNodeGroups(ctx context.Context) (*nodegroup.Config, error) {
	rules := p.sched
	if rules == nil { // the peer never schedules, and yet has to know how that would go
		kit, err := p.newKits().makeKit(ctx, corev1.EventSource{Component: "default-scheduler"}, "system:kube-scheduler")
		if err != nil {
			return nil, err
		}
		if rules, err = sched.New(sched.Config{Kit: kit, Volumes: true, ConfigMaps: kit.Informers.Core().V1().ConfigMaps().Informer()}); err != nil {
			return nil, err
		}
	}
	return &nodegroup.Config{
		Mesh: scaledMesh{p}, Providers: cmp.Or(p.ProvidersDir, filepath.Join(p.DataDir, "providers")),
		NewSimulation: func() plan.Simulation { return rules.NewSimulation() },
	}, nil
}

// scaledMesh implements nodegroup.Mesh with the daemon's own rights.
type scaledMesh struct{ peer *peer }

// Invite implements nodegroup.Mesh.
func (s scaledMesh) Invite(ctx context.Context, fullPeer bool, ttl time.Duration) (token, address string, revoke func(context.Context) error, err error) {
	tokens := s.peer.workers.tokens
	made, err := tokens.createToken(ctx, 1, ttl, tokenClass{worker: !fullPeer})
	if err != nil {
		return "", "", nil, err
	}
	return made.String(), tokens.joinAddress(), func(ctx context.Context) error { return tokens.revokeToken(ctx, made.ID) }, nil
}

// CheckRemovals implements nodegroup.Mesh.
func (s scaledMesh) CheckRemovals(ctx context.Context) func(name string) error {
	m, err := meshStatus(ctx, s.peer.client)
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
		return errors.New("the mesh has no quorum")
	}
	if slices.ContainsFunc(m.Peers, func(p status.Peer) bool {
		return p.Name == name && !p.Stranger && (p.Health == string(member.Stopped) || p.Health == string(member.Restarting))
	}) {
		return errors.New("its daemon is stopped or restarts, and its pods run on")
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
			return fmt.Errorf("it is a full peer, and the voter %s is not well", p.Name)
		}
	}
	if well < keptFullPeers {
		return fmt.Errorf("it is a full peer, and the store's quorum needs %d others that are well", keptFullPeers)
	}
	return nil
}

// Leave implements nodegroup.Mesh.
func (s scaledMesh) Leave(ctx context.Context, name string) error {
	return s.removePeer(ctx, name, false)
}

// Forget implements nodegroup.Mesh.
func (s scaledMesh) Forget(ctx context.Context, name string) error {
	return s.removePeer(ctx, name, true)
}

// removePeer does what `skein remove` does, but heeds PodDisruptionBudgets. It ends at once with
// the role: the next holder goes on, or the mesh undoes or completes it.
func (s scaledMesh) removePeer(role context.Context, name string, isOff bool) error {
	ctx, cancel := context.WithTimeout(role, removeWithin)
	defer cancel()
	m, err := meshStatus(ctx, s.peer.client)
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
	l, err := newLeaving([]*rest.Config{s.peer.api.ClientConfig(selfUser)}, name, answers)
	if err != nil {
		return err
	}
	l.keep = l.keepOnPeer
	if p := s.peer.membership.findPeer(name); p != nil { // what the last holder has changed is this one's to undo
		_ = json.Unmarshal([]byte(p.Annotations[removalAnnotation]), &l.progress) // mostly there is none
	}
	return l.leaveOrAbandon(ctx, role)
}
