package daemon

import (
	"cmp"
	"context"
	"path/filepath"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/controllers/nodegroup"
	"skein.dev/skein/controllers/nodegroup/plan"
	"skein.dev/skein/internal/mesh/join"
	"skein.dev/skein/internal/mesh/leave"
	"skein.dev/skein/sched"
)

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
		Mesh:          scaledMesh{p.tokens, leave.Scaler{Self: p.api.ClientConfig(selfUser), Client: p.client, FindPeer: p.membership.FindPeer}},
		Providers:     cmp.Or(p.ProvidersDir, filepath.Join(p.DataDir, "providers")),
		NewSimulation: func() plan.Simulation { return rules.NewSimulation() },
	}, nil
}

// scaledMesh implements nodegroup.Mesh with the daemon's own rights.
type scaledMesh struct {
	*join.Tokens
	leave.Scaler
}
