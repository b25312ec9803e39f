package controllers_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/api/legacytoken"
	"skein.dev/skein/controllers"
)

func TestEachFlagIsHonouredOrRefusedByName(t *testing.T) {
	for word, want := range map[string]string{
		"--concurrent-deployment-syncs=8":          "<nil>",
		"terminated-pod-gc-threshold=0":            "<nil>",
		"horizontal-pod-autoscaler-tolerance=0.05": "<nil>",
		"horizontal-pod-autoscaler-tolerance=NaN":  "want a value from 0 to 1",
		"max-endpoints-per-slice=1001":             "max-endpoints-per-slice=1001: want a value from 1 to 1000",
		"concurrent-job-syncs":                     "want a value from 1",
		"cluster-signing-duration=1y":              "want a value from 10m0s",
		"node-monitor-grace-period=20s":            "node-monitor-grace-period: the peers detect failed nodes with their own probes",
		"cluster-signing-key-file=/x":              "its own keys",
		"speed=11":                                 "speed: the controllers have no such option",
	} {
		if _, err := controllers.ParseOptions([]string{word}); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", word, err, want)
		}
	}
}

func TestWhoNamesAControllerWithoutWorkIsTold(t *testing.T) {
	for list, want := range map[string]string{
		"*":                            "[]",
		"*,-nodeipam":                  "[listing node-ipam-controller has no effect: ",
		"*,selinux-warning-controller": "[listing selinux-warning-controller has no effect: ",
		"*,-nodelifecycle":             "[taint-eviction-controller does not run",
		"nodelifecycle":                "[without taint-eviction-controller",
	} {
		s, err := controllers.Select(strings.Split(list, ","))
		if got := fmt.Sprint(s.Notes()); err != nil || !strings.HasPrefix(got, want) {
			t.Errorf("%s: told %s, %v; want %s", list, got, err, want)
		}
	}
}

// check fails the test at an error of a call to the API.
func (m *mesh) check(_ any, err error) {
	m.Helper()
	if err != nil {
		m.Fatal(err)
	}
}

// waitForSecrets waits until a namespace has exactly these Secrets; "!" follows the name of an invalid token.
func (m *mesh) waitForSecrets(namespace string, want ...string) {
	m.Helper()
	waitFor(m, fmt.Sprint("the secrets ", want), func() (names []string, err error) {
		all, err := m.admin.CoreV1().Secrets(namespace).List(m.Context(), metav1.ListOptions{})
		for _, s := range all.Items {
			if s.Labels[legacytoken.InvalidSinceLabel] != "" {
				s.Name += "!"
			}
			names = append(names, s.Name)
		}
		return names, err
	}, func(got []string) bool { return slices.Equal(got, want) })
}

// One server for all: to start one takes longer than they do.
func TestRealAPIControllersGoByTheirFlags(t *testing.T) {
	m := serveWith(t,
		[]string{"*", "bootstrapsigner", "tokencleaner", "-taint-eviction-controller"},
		[]string{"legacy-service-account-token-clean-up-period=1s", "max-endpoints-per-slice=2", "terminated-pod-gc-threshold=1"})
	m.namespace("app")
	m.checkBootstrapTokens()
	m.checkUnusedTokens()
	m.checkExpansion()

	ctx, core := t.Context(), m.admin.CoreV1()
	m.check(core.Services("app").Create(ctx, &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: "hello"}, Spec: corev1.ServiceSpec{Selector: map[string]string{"app": "hello"}, Ports: []corev1.ServicePort{{Port: 80}}},
	}, metav1.CreateOptions{}))
	m.namespace("web")
	m.deploy("web", 3)
	m.check(core.Nodes().Patch(ctx, "n3", types.MergePatchType, []byte(`{"spec":{"taints":[{"key":"a","effect":"NoExecute"}],"unschedulable":true}}`), metav1.PatchOptions{}))
	m.wait("the node's controller has seen the taint", func() bool {
		n, err := core.Nodes().Get(ctx, "n3", metav1.GetOptions{})
		return err == nil && hasTaint(n, corev1.TaintNodeUnschedulable, corev1.TaintEffectNoSchedule)
	})
	for _, name := range []string{"a", "b", "c"} {
		m.check(core.Pods("app").Create(ctx, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"app": "hello"}}, Spec: template("p", nil).Spec}, metav1.CreateOptions{}))
	}
	m.wait("three endpoints are in two slices", func() bool {
		all, err := m.admin.DiscoveryV1().EndpointSlices("app").List(ctx, metav1.ListOptions{})
		return err == nil && len(all.Items) == 2
	})
	for _, name := range []string{"a", "b", "c"} {
		m.check(core.Pods("app").Patch(ctx, name, types.MergePatchType, []byte(`{"metadata":{"annotations":{"`+endsAs+`":"Succeeded"}}}`), metav1.PatchOptions{}))
	}
	m.wait("one terminated pod is kept", func() bool {
		all, err := core.Pods("app").List(ctx, metav1.ListOptions{LabelSelector: "app=hello"})
		return err == nil && len(all.Items) == 1
	})
	if got := m.running("web"); got["n3"] != 1 {
		t.Errorf("a taint has evicted a pod: they run on %v", got)
	}
}

func (m *mesh) checkBootstrapTokens() {
	ctx, core := m.Context(), m.admin.CoreV1()
	m.check(core.ConfigMaps("kube-public").Create(ctx, &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Name: "cluster-info"}, Data: map[string]string{"kubeconfig": "clusters: []"},
	}, metav1.CreateOptions{}))
	for id, expiration := range map[string]string{"former": "2001-01-01T00:00:00Z", "future": "2201-01-01T00:00:00Z"} {
		m.check(core.Secrets("kube-system").Create(ctx, &corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{Name: "bootstrap-token-" + id}, Type: corev1.SecretTypeBootstrapToken,
			Data: map[string][]byte{"token-id": []byte(id), "token-secret": []byte("s"), "usage-bootstrap-signing": []byte("true"), "expiration": []byte(expiration)},
		}, metav1.CreateOptions{}))
	}
	m.waitForSecrets("kube-system", "bootstrap-token-future")
	m.wait("the valid token has signed", func() bool {
		info, err := core.ConfigMaps("kube-public").Get(ctx, "cluster-info", metav1.GetOptions{})
		return err == nil && len(info.Data) == 2 && info.Data["jws-kubeconfig-future"] != ""
	})
}

func (m *mesh) checkUnusedTokens() {
	ctx, core := m.Context(), m.admin.CoreV1()
	m.check(core.ConfigMaps("kube-system").Patch(ctx, legacytoken.TrackingConfigMap, types.MergePatchType, []byte(`{"data":{"since":"2001-01-01"}}`), metav1.PatchOptions{}))
	m.check(core.ServiceAccounts("app").Create(ctx, &corev1.ServiceAccount{
		ObjectMeta: metav1.ObjectMeta{Name: "bot"}, Secrets: []corev1.ObjectReference{{Name: "invalid"}, {Name: "mounted"}, {Name: "unused"}, {Name: "used"}},
	}, metav1.CreateOptions{}))
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "mounts"}, Spec: template("p", nil).Spec}
	pod.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: "mounted"}}}}
	m.check(core.Pods("app").Create(ctx, pod, metav1.CreateOptions{}))
	m.wait("the pod is known", func() bool { return len(m.running("app")) == 1 })
	labels := map[string]map[string]string{"invalid": {legacytoken.InvalidSinceLabel: "2002-01-01"}, "used": {legacytoken.LastUsedLabel: "2201-01-01"}}
	for _, name := range []string{"manual", "mounted", "used", "invalid", "unused"} { // those that stay are due first
		m.check(core.Secrets("app").Create(ctx, &corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{Name: name, Labels: labels[name], Annotations: map[string]string{corev1.ServiceAccountNameKey: "bot"}},
			Type:       corev1.SecretTypeServiceAccountToken,
		}, metav1.CreateOptions{}))
	}
	m.waitForSecrets("app", "manual", "mounted", "unused!", "used")
}

func (m *mesh) checkExpansion() {
	ctx, claims := m.Context(), m.admin.CoreV1().PersistentVolumeClaims("app")
	m.check(m.admin.StorageV1().StorageClasses().Create(ctx, &storagev1.StorageClass{
		ObjectMeta: metav1.ObjectMeta{Name: "grows"}, Provisioner: "example.com/none", AllowVolumeExpansion: new(true),
	}, metav1.CreateOptions{}))
	m.volume("v", "grows", "n1")
	m.claim("c", "grows")
	m.wait("the claim is bound, and asks for more", func() bool {
		c, err := claims.Get(ctx, "c", metav1.GetOptions{})
		if err == nil {
			c.Spec.Resources.Requests[corev1.ResourceStorage] = resource.MustParse("9Gi")
			_, err = claims.Update(ctx, c, metav1.UpdateOptions{})
		}
		return err == nil
	})
	m.wait("its owner is told who is waited for", func() bool {
		told, err := m.admin.CoreV1().Events("app").List(ctx, metav1.ListOptions{FieldSelector: "reason=ExternalExpanding"})
		return err == nil && len(told.Items) > 0
	})
}
