package daemon

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/backup"
)

// makeBackups makes what makes the backups that the mesh's schedule asks for.
func (p *peer) makeBackups(ctx context.Context) error {
	c := p.keyring.Load().Cluster
	p.backups = backup.NewKeeper(backup.Config{
		Self: p.record.Name, Store: p.store, Roles: p.store, Sealer: p.api.Sealer(),
		Cluster: c.ID, Incarnation: c.Incarnation, Continues: c.Continues,
		Write: p.snapshots.WriteBackup, Failed: func(err error) { p.reportFailedBackup(ctx, p.membership.FindPeer(string(p.record.Name)), err) }, Log: p.log.With("component", "backup"),
	})
	return nil
}

// reportFailedBackup makes an event about this peer. It does so by itself: a broadcaster has
// room for thousands.
func (n *node) reportFailedBackup(ctx context.Context, own *v1alpha1.Peer, err error) {
	now := metav1.Now()
	about := corev1.ObjectReference{APIVersion: v1alpha1.SchemeGroupVersion.String(), Kind: "Peer", Name: string(n.record.Name)}
	if own != nil {
		about.UID = own.UID
	}
	_, failed := n.client.CoreV1().Events(metav1.NamespaceDefault).Create(ctx, &corev1.Event{
		ObjectMeta: metav1.ObjectMeta{GenerateName: about.Name + ".", Namespace: metav1.NamespaceDefault}, InvolvedObject: about,
		Type: corev1.EventTypeWarning, Reason: "BackupFailed", Message: err.Error(), Source: n.eventSource("backup"),
		FirstTimestamp: now, LastTimestamp: now, Count: 1,
	}, metav1.CreateOptions{})
	if failed != nil {
		n.log.DebugContext(ctx, "cannot write an event", "err", failed)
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
