package recovery

import (
	"context"
	"fmt"
	"strings"
	"time"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/api/status"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/noproxy"
)

const (
	// incarnationWithin bounds the question of `skein recover` for the other peers' incarnations.
	incarnationWithin = 2 * time.Second
	// rivalWithin is how long a recovery waits for a peer whose machine runs while its daemon does not
	// answer: that is how a peer looks on which the mesh is being recovered.
	rivalWithin = 20 * time.Second
	rivalCheck  = time.Second
)

// survivor is this machine's full peer as `skein recover` finds it.
type survivor struct {
	name    string
	cluster identity.Cluster
	others  []identity.PeerAddress
	admin   *rest.Config // opens all incarnations
}

func loadSurvivor(c datadir.Machine) (*survivor, error) {
	r, err := datadir.LoadRecord(c.DataDir)
	if err != nil {
		return nil, err
	}
	if r.Worker {
		return nil, hint.Add(fmt.Errorf("%s is a worker: it has no copy of the cluster's state", r.Name), "run it on a full peer")
	}
	cluster, err := c.Keys().ReadCluster()
	if err != nil {
		return nil, err
	}
	admin, err := clientcmd.BuildConfigFromFlags("", c.Kubeconfig)
	if err != nil {
		return nil, fmt.Errorf("read kubeconfig: %w", err)
	}
	return &survivor{name: string(r.Name), cluster: cluster, others: r.Seeds, admin: admin}, nil
}

func (s *survivor) configForPeer(other identity.PeerAddress) *rest.Config {
	return noproxy.ForPeer(s.admin, other.Address)
}

func (s *survivor) askOthers(ctx context.Context) []recoveredMesh {
	ctx, cancel := context.WithTimeout(ctx, incarnationWithin)
	defer cancel()
	return askIncarnations(ctx, s.others, s.configForPeer)
}

// Find asks the peer that c describes and all others whether the mesh may go on from that
// peer. Beyond [Plan] it refuses if another peer has recovered the mesh, and with wait set it
// gives one that may be doing so the time to show that. say tells each step.
func Find(ctx context.Context, c datadir.Machine, wait bool, say func(string)) (*Recovery, error) {
	s, err := loadSurvivor(c)
	if err != nil {
		return nil, err
	}
	say("asking all peers for their last log entry")
	if !wait {
		plan, _, err := s.planRecovery(ctx)
		return plan, err
	}
	return awaitRivals(ctx, s.planRecovery, say)
}

// planRecovery looks at the mesh once. rivals are the peers on which it may be being recovered.
func (s *survivor) planRecovery(ctx context.Context) (plan *Recovery, rivals []string, err error) {
	m, err := status.Fetch(ctx, s.admin)
	if later := findLatest(s.askOthers(ctx), s.cluster); later != nil { // first: this peer restarts to join it
		return nil, nil, hint.Add(fmt.Errorf("the cluster has been recovered on %s", later.at.Name), "this peer rejoins automatically once it is running: check with `skein status`")
	}
	if err != nil {
		return nil, nil, hint.Add(fmt.Errorf("ask peer %s for the cluster's status: %w", s.name, err), "`skein start --detach` starts it, even without the other peers")
	}
	plan, err = Plan(m, s.name)
	return plan, listRivals(m), err
}

// listRivals returns the full peers that do not answer although their machines may run.
func listRivals(m *status.Mesh) []string {
	var out []string
	for _, p := range m.Peers {
		if !p.Worker && !p.Answers && !p.SecondCluster && p.Health != string(member.Dead) && p.Health != string(member.Left) {
			out = append(out, p.Name)
		}
	}
	return out
}

// awaitRivals looks again until a look refuses, finds no rival, or is made after rivalWithin.
func awaitRivals(ctx context.Context, look func(context.Context) (*Recovery, []string, error), say func(string)) (*Recovery, error) {
	end := time.Now().Add(rivalWithin)
	for first := true; ; first = false {
		last := time.Now().After(end)
		plan, rivals, err := look(ctx)
		if err != nil || len(rivals) == 0 || last {
			return plan, err
		}
		if first {
			say(fmt.Sprintf("waiting up to %v for %s, where a recovery may also be in progress", rivalWithin, strings.Join(rivals, ", ")))
		}
		if err := sleep.For(ctx, rivalCheck); err != nil {
			return nil, err
		}
	}
}
