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

// configureNodeGroups returns what the cluster autoscaler needs of this peer. rules is its scheduler, or nil.
func configureNodeGroups(ctx context.Context, cp *controlPlane, rules *sched.Scheduler, tokens *join.Tokens) (*nodegroup.Config, error) {
	if rules == nil { // the peer never schedules, and yet has to know how that would go
		kit, err := cp.newKits().makeKit(ctx, corev1.EventSource{Component: "default-scheduler"}, "system:kube-scheduler")
		if err != nil {
			return nil, err
		}
		if rules, err = sched.New(sched.Config{Kit: kit, Volumes: true, ConfigMaps: kit.Informers.Core().V1().ConfigMaps().Informer()}); err != nil {
			return nil, err
		}
	}
	return &nodegroup.Config{
		Mesh:          scaledMesh{tokens, leave.Scaler{Self: cp.api.ClientConfig(selfUser), Client: cp.client, FindPeer: cp.membership.FindPeer}},
		Providers:     cmp.Or(cp.ProvidersDir, filepath.Join(cp.DataDir, "providers")),
		NewSimulation: func() plan.Simulation { return rules.NewSimulation() },
	}, nil
}

// scaledMesh implements nodegroup.Mesh with the daemon's own rights.
type scaledMesh struct {
	*join.Tokens
	leave.Scaler
}
