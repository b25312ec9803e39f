package apiserver_test

import (
	"strings"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/setting"
	"skein.dev/skein/apiserver"
	"skein.dev/skein/apiserver/servertest"
	schedconfig "skein.dev/skein/sched/config"
)

func TestTheSchedulersConfigMapIsASettingOfTheMesh(t *testing.T) {
	f := servertest.Start(t, func(c *apiserver.Config) {
		c.CheckSchedulerConfig = func(text string) error { _, err := schedconfig.Parse(text); return err }
	})
	servertest.Allow(t, f.Admin, "addon", rbacv1.PolicyRule{APIGroups: []string{""}, Resources: []string{"configmaps"}, Verbs: []string{"create", "delete", "deletecollection"}})
	const good = "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\n"
	create := func(text, user string, groups ...string) error {
		m := servertest.ConfigMap(setting.SchedulerConfigMap, map[string]string{setting.SchedulerConfigKey: text})
		m.Namespace = metav1.NamespaceSystem
		_, err := f.Client(t, f.User(t, user, groups...)).CoreV1().ConfigMaps(m.Namespace).Create(t.Context(), m, metav1.CreateOptions{})
		return err
	}
	if err := create(good, "addon"); !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), setting.Path) {
		t.Errorf("who may only write ConfigMaps: got %v", err)
	}
	if err := create(good+"delayCacheUntilActive: true", "root", "system:masters"); err == nil || !strings.Contains(err.Error(), "delayCacheUntilActive") {
		t.Errorf("a field that is not followed: got %v", err)
	}
	if err := create(good, "root", "system:masters"); err != nil {
		t.Error(err)
	}
	ofAddon := f.Client(t, f.User(t, "addon")).CoreV1().ConfigMaps(metav1.NamespaceSystem)
	for _, err := range []error{
		ofAddon.Delete(t.Context(), setting.SchedulerConfigMap, metav1.DeleteOptions{}),
		ofAddon.DeleteCollection(t.Context(), metav1.DeleteOptions{}, metav1.ListOptions{}),
	} {
		if !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), setting.Path) {
			t.Errorf("who may only delete ConfigMaps: got %v", err)
		}
	}
	if err := f.Admin.CoreV1().ConfigMaps(metav1.NamespaceSystem).Delete(t.Context(), setting.SchedulerConfigMap, metav1.DeleteOptions{}); err != nil {
		t.Error(err)
	}
}
