package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"skein.dev/skein/api/status"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/internal/host/teardown"
	"skein.dev/skein/internal/lib/backoff"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/localdisk"
)

// orphansPeriod is the longest time between two looks for volumes that no object names.
const orphansPeriod = 30 * time.Second

// orphansPart keeps the conditions of the Node up to date that name such volumes, and that warn
// of a disk that thin volumes fill.
func orphansPart(n *node) Part {
	return Part{Name: "orphans", Run: func(ctx context.Context) error {
		for pauses := backoff.New(time.Second, orphansPeriod); pauses.Wait(ctx) == nil; {
			if err := errors.Join(writeOrphans(ctx, n), writeThinSpace(ctx, n)); err != nil {
				n.log.DebugContext(ctx, "cannot report the volume conditions yet", "err", err)
			}
		}
		return nil
	}}
}

func writeOrphans(ctx context.Context, n *node) error {
	ids, err := n.provision.ListOrphans()
	if err != nil {
		return err
	}
	return writeOwnCondition(ctx, n, describeOrphans(ids, config.FindVolumesDir(n.Config), time.Now()))
}

func writeThinSpace(ctx context.Context, n *node) error {
	space, err := n.volumes.MeasureThinSpace()
	if err != nil {
		return err
	}
	return writeOwnCondition(ctx, n, describeThinSpace(space, config.FindVolumesDir(n.Config), time.Now()))
}

// describeThinSpace returns the condition of a Node whose thin volumes in dir have this room. Its figure
// is rough, because every new message is a write to the whole cluster.
func describeThinSpace(s localdisk.ThinSpace, dir string, now time.Time) corev1.NodeCondition {
	c := corev1.NodeCondition{
		Type: status.VolumeSpaceLow, Status: corev1.ConditionTrue, LastHeartbeatTime: metav1.NewTime(now), LastTransitionTime: metav1.NewTime(now),
	}
	switch {
	case s.Room >= min(s.Wanted, s.Capacity/10):
		c.Status, c.Reason, c.Message = corev1.ConditionFalse, "VolumesHaveRoom", "the disk has enough space for its thin volumes"
	case s.Room < min(s.Capacity/100, 256<<20):
		c.Reason, c.Message = status.VolumesFull, fmt.Sprintf("the disk of %s has no space left for thin volumes: their pods' writes fail", dir)
	default:
		c.Reason = "VolumesNearlyFull"
		c.Message = fmt.Sprintf("the disk of %s has less than %d GiB left for thin volumes: free some space before their pods' writes fail (docs/guides/storage.md)", dir, s.Room>>30+1)
	}
	return c
}

// writeOwnCondition has the peer's Node show a condition. One that is False is not added.
func writeOwnCondition(ctx context.Context, n *node, c corev1.NodeCondition) error {
	own, err := n.informers.Core().V1().Nodes().Lister().Get(n.Name)
	if err != nil {
		return fmt.Errorf("read own node: %w", err)
	}
	want := []corev1.NodeCondition{c}
	if showsAlready(own.Status.Conditions, want) {
		return nil
	}
	patch, err := json.Marshal(map[string]any{"status": map[string]any{"conditions": want}})
	if err != nil {
		return fmt.Errorf("encode condition: %w", err)
	}
	if _, err := n.client.CoreV1().Nodes().PatchStatus(ctx, own.Name, patch); err != nil {
		return fmt.Errorf("write condition of own node: %w", err)
	}
	return nil
}

// describeOrphans returns the condition of a Node that has these orphaned volumes in dir.
func describeOrphans(ids []string, dir string, now time.Time) corev1.NodeCondition {
	c := corev1.NodeCondition{
		Type: status.OrphanedVolumes, Status: corev1.ConditionFalse, Reason: "AllNamed", Message: "every volume on the disk has a PersistentVolume",
		LastHeartbeatTime: metav1.NewTime(now), LastTransitionTime: metav1.NewTime(now),
	}
	if len(ids) > 0 {
		c.Status, c.Reason = corev1.ConditionTrue, "NoPersistentVolume"
		c.Message = fmt.Sprintf("volumes without a PersistentVolume are kept in %s until you adopt or delete them (docs/guides/storage.md): %s", dir, teardown.JoinSome(ids))
	}
	return c
}

// DescribeVolumes names the volumes and snapshots on the disk of the peer, "" if it has none.
// Volumes go by their claims if the peer answers.
func DescribeVolumes(ctx context.Context, c Config) string {
	var parts []string
	var claims map[string]string
	for _, dir := range config.ListVolumeDirs(c) {
		names, snapshots, err := localdisk.ListVolumes(dir)
		if err != nil {
			names = []string{"all"}
		}
		if len(names) > 0 && claims == nil {
			claims = findClaimNames(ctx, c)
		}
		for i, id := range names {
			if claim := claims[id]; claim != "" {
				names[i] = claim
			}
		}
		if names = append(names, snapshots...); len(names) > 0 {
			parts = append(parts, teardown.JoinSome(names)+" in "+dir)
		}
	}
	return strings.Join(parts, "; ")
}

// findClaimNames returns the claims of local volumes by the volumes' ids, as far as the peer tells them.
func findClaimNames(ctx context.Context, c Config) map[string]string {
	out := map[string]string{}
	cfg, err := clientcmd.BuildConfigFromFlags("", c.Kubeconfig)
	if err != nil {
		return out
	}
	client, err := kubernetes.NewForConfig(cfg)
	if err != nil {
		return out
	}
	ctx, cancel := context.WithTimeout(ctx, roster.StatusWithin)
	defer cancel()
	all, err := client.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{ResourceVersion: "0"}) // any replica may answer
	if err != nil {
		return out
	}
	for i := range all.Items {
		pv := &all.Items[i]
		if csi, claim := pv.Spec.CSI, pv.Spec.ClaimRef; csi != nil && csi.Driver == localdisk.DriverName && claim != nil && pv.Status.Phase == corev1.VolumeBound {
			out[csi.VolumeHandle] = claim.Namespace + "/" + claim.Name
		}
	}
	return out
}
