package daemon

import (
	"context"
	"slices"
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
		Write: p.writeBackup, Failed: func(err error) { p.reportFailedBackup(ctx, err) }, Log: p.log.With("component", "backup"),
	})
	return nil
}

// hasRecord reports whether a peer of that name is on record.
func (m *membership) hasRecord(name string) bool {
	return slices.ContainsFunc(m.listPeers(), func(p *v1alpha1.Peer) bool { return p.Name == name })
}

// reportFailedBackup makes an event about this peer. It does so by itself: a broadcaster has
// room for thousands.
func (p *peer) reportFailedBackup(ctx context.Context, err error) {
	now := metav1.Now()
	about := corev1.ObjectReference{APIVersion: v1alpha1.SchemeGroupVersion.String(), Kind: "Peer", Name: string(p.record.Name)}
	for _, r := range p.membership.listPeers() {
		if r.Name == about.Name {
			about.UID = r.UID
		}
	}
	_, failed := p.client.CoreV1().Events(metav1.NamespaceDefault).Create(ctx, &corev1.Event{
		ObjectMeta: metav1.ObjectMeta{GenerateName: about.Name + ".", Namespace: metav1.NamespaceDefault}, InvolvedObject: about,
		Type: corev1.EventTypeWarning, Reason: "BackupFailed", Message: err.Error(), Source: p.eventSource("backup"),
		FirstTimestamp: now, LastTimestamp: now, Count: 1,
	}, metav1.CreateOptions{})
	if failed != nil {
		p.log.DebugContext(ctx, "cannot write an event", "err", failed)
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
