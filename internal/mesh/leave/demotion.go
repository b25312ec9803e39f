package leave

import (
	"context"
	"errors"
	"fmt"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/component-helpers/storage/volume"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/status"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/localdisk"
)

// Helpers are the other full peers of one that is demoted.
type Helpers struct{ others *leaving }

// Ask does a step through one of them after another, until one can. The step must be repeatable.
func (h *Helpers) Ask(ctx context.Context, step func(context.Context, kubernetes.Interface) error) error {
	return h.others.tryHelpers(ctx, func(ctx context.Context) error { return step(ctx, h.others.client) })
}

// CheckDemotion returns why a full peer must stay one: the cluster would lose its state, its
// quorum or volumes. Else it returns the other full peers, to ask them for help. onDisk
// describes the volumes in the machine's directories, "" if it has none.
func CheckDemotion(ctx context.Context, c datadir.Machine, onDisk func() string) (*Helpers, error) {
	if c.APIOnly {
		return nil, fmt.Errorf("%s runs no pods, and a worker does nothing else", c.Name)
	}
	around, err := LookAround(ctx, c)
	if err != nil {
		return nil, err
	}
	switch {
	case around.Gone != nil:
		return nil, around.CanLeave()
	case len(around.Others) == 0:
		return nil, refuseLastFull(c.Name)
	case around.Here == nil:
		return nil, hint.Add(fmt.Errorf("%s does not answer, so it cannot hand over its duties", c.Name), "run `skein start --detach` first")
	}
	if err := judgeDemotion(around.Here, c.Name); err != nil {
		return nil, err
	}
	others, err := newLeaving(around.helpers, c.Name, true)
	if err != nil {
		return nil, err
	}
	return &Helpers{others}, others.tryHelpers(ctx, func(ctx context.Context) error { return checkNoVolumes(ctx, others.client, c.Name, onDisk) })
}

func refuseLastFull(name string) error {
	return hint.Add(fmt.Errorf("%s is the last full peer: no other machine has the cluster's state", name), "run `skein promote` on a worker first")
}

// judgeDemotion returns why the mesh needs the named full peer as what it is.
func judgeDemotion(m *status.Mesh, name string) error {
	if err := m.CheckQuorum(); err != nil {
		return err
	}
	full, voters, votes := 0, 0, false
	for _, p := range m.Peers {
		if !p.Worker && p.Name != name && isAnswering(p) {
			full++
		}
		if p.Votes() {
			voters++
			votes = votes || p.Name == name
		}
	}
	loss := describeLoss(m, name)
	switch {
	case full == 0:
		return refuseLastFull(name)
	case votes && voters == 1: // it hands its vote over when it stops
		return nil
	case loss != "":
		return hint.Add(errors.New(loss), "start the peers that do not answer; `skein remove NAME` removes one that is permanently lost")
	}
	return nil
}

// checkNoVolumes refuses a peer with volumes on its disk: a worker has no driver for them.
func checkNoVolumes(ctx context.Context, client kubernetes.Interface, node string, onDisk func() string) error {
	all, err := client.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list volumes: %w", err)
	}
	var names []string
	for _, pv := range all.Items {
		here := volume.CheckNodeAffinity(&pv, map[string]string{localdisk.TopologyKey: node}) == nil
		switch claim := pv.Spec.ClaimRef; {
		case pv.Spec.CSI == nil || pv.Spec.CSI.Driver != localdisk.DriverName || !here:
		case claim != nil:
			names = append(names, claim.Namespace+"/"+claim.Name)
		default:
			names = append(names, pv.Name)
		}
	}
	if found := onDisk(); found != "" && len(names) == 0 {
		names = append(names, found)
	}
	if len(names) == 0 {
		return nil
	}
	return hint.Add(
		fmt.Errorf("%s has volumes on its disk, which a worker cannot have: %s", node, strings.Join(names, ", ")),
		"copy their data, then delete the claims and their PersistentVolumes",
	)
}
