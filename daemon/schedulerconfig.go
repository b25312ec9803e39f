package daemon

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/setting"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/internal/host/parts"
)

// publishSchedulerFile makes this peer's file the mesh's configuration, unless that has one. No
// scheduler reads a file: pods would be placed by the luck of who holds the role.
func (a *clusterAccess) publishSchedulerFile(ctx context.Context) error {
	text, err := config.ReadSchedulerFile(a.Config)
	if err != nil { // it was spoilt after the command had checked it
		a.log.ErrorContext(ctx, "cannot read the scheduler configuration", "err", err)
		<-ctx.Done()
		return nil
	}
	parts.Retry(ctx, a.log, "publish the scheduler's configuration", func(ctx context.Context) error {
		all := a.client.CoreV1().ConfigMaps(metav1.NamespaceSystem)
		m, err := all.Get(ctx, setting.SchedulerConfigMap, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			m, err = all.Create(ctx, &corev1.ConfigMap{
				ObjectMeta: metav1.ObjectMeta{Name: setting.SchedulerConfigMap}, Data: map[string]string{setting.SchedulerConfigKey: text},
			}, metav1.CreateOptions{})
		}
		if err == nil && m.Data[setting.SchedulerConfigKey] != text {
			a.log.WarnContext(ctx, "ignoring the scheduler configuration file, the cluster has a different one: edit the ConfigMap, or delete it and restart",
				"file", a.SchedulerConfig, "configMap", m.Namespace+"/"+m.Name)
		}
		return err
	})
	<-ctx.Done()
	return nil
}
