package daemon

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/userfile"
	schedconfig "skein.dev/skein/sched/config"
)

func checkSchedulerConfig(text string) error {
	_, err := schedconfig.Parse(text)
	return err
}

// readSchedulerFile returns the text of --scheduler-config if the scheduler can follow it, "" without
// the flag.
func readSchedulerFile(c Config) (string, error) {
	if c.SchedulerConfig == "" {
		return "", nil
	}
	raw, err := userfile.Read(c.SchedulerConfig)
	if err != nil {
		return "", fmt.Errorf("scheduler-config: %w", err)
	}
	if err := checkSchedulerConfig(string(raw)); err != nil {
		return "", hint.Add(fmt.Errorf("scheduler-config %s: %w", c.SchedulerConfig, err), "docs/guides/scheduling.md lists the fields that are followed")
	}
	return string(raw), nil
}

// publishSchedulerFile makes this peer's file the mesh's configuration, unless that has one. No
// scheduler reads a file: pods would be placed by the luck of who holds the role.
func (n *node) publishSchedulerFile(ctx context.Context) error {
	text, err := readSchedulerFile(n.Config)
	if err != nil { // it was spoilt after the command had checked it
		n.log.ErrorContext(ctx, "scheduler's file is not read", "err", err)
		<-ctx.Done()
		return nil
	}
	parts.Retry(ctx, n.log, "publish the scheduler's configuration", func(ctx context.Context) error {
		all := n.client.CoreV1().ConfigMaps(metav1.NamespaceSystem)
		m, err := all.Get(ctx, setting.SchedulerConfigMap, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			m, err = all.Create(ctx, &corev1.ConfigMap{
				ObjectMeta: metav1.ObjectMeta{Name: setting.SchedulerConfigMap}, Data: map[string]string{setting.SchedulerConfigKey: text},
			}, metav1.CreateOptions{})
		}
		if err == nil && m.Data[setting.SchedulerConfigKey] != text {
			n.log.WarnContext(ctx, "scheduler's file is not followed, the mesh has another configuration: edit that, or delete it and start again",
				"file", n.SchedulerConfig, "configMap", m.Namespace+"/"+m.Name)
		}
		return err
	})
	<-ctx.Done()
	return nil
}
