package daemon

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/backup"
	"skein.dev/skein/internal/mesh/snapshot"
)

// newBackupKeeper makes what makes the backups that the mesh's schedule asks for.
func newBackupKeeper(ctx context.Context, cp *controlPlane, snapshots *snapshot.Writer) *backup.Keeper {
	c := cp.keyring.Load().Cluster
	return backup.NewKeeper(backup.Config{
		Self: cp.record.Name, Store: cp.store, Roles: cp.store, Sealer: cp.api.Sealer(),
		Cluster: c.ID, Incarnation: c.Incarnation, Continues: c.Continues,
		Write: snapshots.WriteBackup, Failed: func(err error) { cp.reportFailedBackup(ctx, cp.membership.FindPeer(string(cp.record.Name)), err) }, Log: cp.log.With("component", "backup"),
	})
}

// reportFailedBackup makes an event about this peer. It does so by itself: a broadcaster has
// room for thousands.
func (a *clusterAccess) reportFailedBackup(ctx context.Context, own *v1alpha1.Peer, err error) {
	now := metav1.Now()
	about := corev1.ObjectReference{APIVersion: v1alpha1.SchemeGroupVersion.String(), Kind: "Peer", Name: string(a.record.Name)}
	if own != nil {
		about.UID = own.UID
	}
	_, failed := a.client.CoreV1().Events(metav1.NamespaceDefault).Create(ctx, &corev1.Event{
		ObjectMeta: metav1.ObjectMeta{GenerateName: about.Name + ".", Namespace: metav1.NamespaceDefault}, InvolvedObject: about,
		Type: corev1.EventTypeWarning, Reason: "BackupFailed", Message: err.Error(), Source: a.eventSource("backup"),
		FirstTimestamp: now, LastTimestamp: now, Count: 1,
	}, metav1.CreateOptions{})
	if failed != nil {
		a.log.DebugContext(ctx, "cannot write an event", "err", failed)
	}
}

// collectBackups adds how old the newest backup is, if any are made.
func (m meshMetrics) collectBackups(gauge func(name, help string, v float64, labels prometheus.Labels)) {
	st, err := m.schedule.ReadState(context.Background()) //nolint:forbidigo // Collect has no context, and nothing waits
	if err != nil || st.Schedule == nil {
		return
	}
	since, failing := st.Newest(), 0.0
	if since.IsZero() {
		since = st.Schedule.Set
	}
	if st.Problem != "" {
		failing = 1
	}
	gauge("skein_backup_age_seconds", "Time since the newest backup, or since backups were asked for.", time.Since(since).Seconds(), nil)
	gauge("skein_backup_failing", "Whether there is no backup as new as there should be.", failing, nil)
}
