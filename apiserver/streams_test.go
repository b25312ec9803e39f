package apiserver_test

import (
	"crypto/tls"
	"encoding/json"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"skein.dev/skein/apiserver"
	"skein.dev/skein/apiserver/servertest"
)

func withPod(t *testing.T, change ...func(*apiserver.Config)) (*servertest.Server, *kubernetes.Clientset, *corev1.Pod) {
	t.Helper()
	f := servertest.Start(t, change...)
	c := f.Admin
	servertest.NewAccount(t, c, "default")
	pod, err := c.CoreV1().Pods("default").Create(t.Context(), servertest.Pod("p", nil, nil), metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return f, c, pod
}

func TestABindingIsOnlyForThePodThatWasMeant(t *testing.T) {
	_, c, pod := withPod(t)
	bind := &corev1.Binding{ObjectMeta: metav1.ObjectMeta{Name: "p", UID: "another"}, Target: corev1.ObjectReference{Kind: "Node", Name: "n"}}
	if err := c.CoreV1().Pods("default").Bind(t.Context(), bind, metav1.CreateOptions{}); !apierrors.IsConflict(err) {
		t.Errorf("the uid of a namesake: got %v, want a conflict", err)
	}
	bind.UID, bind.ResourceVersion = pod.UID, "1"
	if err := c.CoreV1().Pods("default").Bind(t.Context(), bind, metav1.CreateOptions{}); !apierrors.IsConflict(err) {
		t.Errorf("an old version: got %v, want a conflict", err)
	}
	bind.ResourceVersion = pod.ResourceVersion
	if err := c.CoreV1().RESTClient().Post().Namespace("default").Resource("bindings").Body(bind).Do(t.Context()).Error(); err != nil {
		t.Errorf("the older path: %v", err)
	}
	if pod, err := c.CoreV1().Pods("default").Get(t.Context(), "p", metav1.GetOptions{}); err != nil || pod.Spec.NodeName != "n" {
		t.Errorf("after binding: %q, %v", pod.Spec.NodeName, err)
	}
}

func TestEvictionsOfTheOlderVersionAreTaken(t *testing.T) {
	_, c, _ := withPod(t)
	const body = `{"apiVersion":"policy/v1beta1","kind":"Eviction","metadata":{"name":"p"},"deleteOptions":{"gracePeriodSeconds":0}}`
	err := c.CoreV1().RESTClient().Post().Namespace("default").Resource("pods").Name("p").SubResource("eviction").
		SetHeader("Content-Type", "application/json").Body([]byte(body)).Do(t.Context()).Error()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.CoreV1().Pods("default").Get(t.Context(), "p", metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		t.Errorf("after its eviction: %v", err)
	}
}

func TestAVersionThatTheAPIOnceHadIsToldFromNonsense(t *testing.T) {
	f := servertest.Start(t)
	c := f.Admin
	post := func(version string) string {
		body := `{"apiVersion":"` + version + `","kind":"CronJob","metadata":{"name":"j"}}`
		return c.BatchV1().RESTClient().Post().Namespace("default").Resource("cronjobs").
			SetHeader("Content-Type", "application/json").Body([]byte(body)).Do(t.Context()).Error().Error()
	}
	const want = "the API version in the data (batch/v1beta1) does not match the expected API version (batch/v1)"
	if got := post("batch/v1beta1"); !strings.Contains(got, want) {
		t.Errorf("got %q, want %q in it", got, want)
	}
	if got := post("batch/v7"); !strings.Contains(got, "no kind") {
		t.Errorf("got %q", got)
	}
}

func TestWhoMayOnlyReadPodsGetsNoShellByAWebSocket(t *testing.T) {
	f, c, _ := withPod(t)
	servertest.Allow(t, c, "reader", rbacv1.PolicyRule{APIGroups: []string{""}, Resources: []string{"pods", "pods/exec"}, Verbs: []string{"get"}})
	reader := f.Client(t, f.User(t, "reader"))
	exec := func(c *kubernetes.Clientset) error {
		return c.CoreV1().RESTClient().Get().Namespace("default").Resource("pods").Name("p").SubResource("exec").
			Param("command", "sh").Do(t.Context()).Error()
	}
	if err := exec(reader); !apierrors.IsForbidden(err) {
		t.Errorf("got %v, want 403", err)
	}
	if err := exec(c); !apierrors.IsBadRequest(err) || !strings.Contains(err.Error(), "does not have a host assigned") {
		t.Errorf("who may: got %v, want that the pod has no host", err)
	}
}

func TestWhoMayOnlyReadFromNodesGetsNoShellByAWebSocket(t *testing.T) {
	f, c, _ := withPod(t)
	servertest.Allow(t, c, "monitor", rbacv1.PolicyRule{APIGroups: []string{""}, Resources: []string{"nodes/proxy"}, Verbs: []string{"get"}})
	monitor := f.Client(t, f.User(t, "monitor"))
	get := func(c *kubernetes.Clientset, path string) error {
		return c.CoreV1().RESTClient().Get().Resource("nodes").Name("n").SubResource("proxy").Suffix(path).Do(t.Context()).Error()
	}
	for _, path := range []string{"exec/default/p/c", "attach/default/p/c", "portForward/default/p"} {
		if err := get(monitor, path); !apierrors.IsForbidden(err) {
			t.Errorf("%s: got %v, want 403", path, err)
		}
		if err := get(c, path); apierrors.IsForbidden(err) {
			t.Errorf("%s, who may: got %v", path, err)
		}
	}
	if err := get(monitor, "metrics"); apierrors.IsForbidden(err) {
		t.Errorf("metrics: %v", err)
	}
}

func TestLogsAreAskedForInOrder(t *testing.T) {
	_, c, _ := withPod(t)
	logs := func(o corev1.PodLogOptions) error {
		return c.CoreV1().Pods("default").GetLogs("p", &o).Do(t.Context()).Error()
	}
	bad := int64(-1)
	if err := logs(corev1.PodLogOptions{TailLines: &bad, Container: "none"}); !apierrors.IsInvalid(err) {
		t.Errorf("a negative tail: got %v, want 422", err)
	}
	if err := logs(corev1.PodLogOptions{Container: "none"}); !apierrors.IsBadRequest(err) {
		t.Errorf("an unknown container: got %v, want 400", err)
	}
	if err := logs(corev1.PodLogOptions{}); err != nil {
		t.Errorf("a pod that has never run: got %v, want nothing", err)
	}
}

func TestNodesAreNotAWayToThePeerItself(t *testing.T) {
	var served atomic.Bool
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	go func() {
		if c, err := ln.Accept(); err == nil {
			served.Store(true)
			_ = c.Close()
		}
	}()
	_, c, _ := withPod(t, func(c *apiserver.Config) { c.Kubelet.TLS = &tls.Config{} })
	node, err := c.CoreV1().Nodes().Create(t.Context(), &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	_, port, _ := net.SplitHostPort(ln.Addr().String())
	for _, address := range []string{"127.0.0.1", "169.254.169.254", "localhost", "::1"} {
		node.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: address}}
		if node, err = c.CoreV1().Nodes().UpdateStatus(t.Context(), node, metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
		err := c.CoreV1().RESTClient().Get().AbsPath("/api/v1/nodes/http:n:" + port + "/proxy/").Do(t.Context()).Error()
		if !apierrors.IsBadRequest(err) || served.Load() {
			t.Errorf("%s: got %v, want 400", address, err)
		}
	}
}

func TestEmptyTablesHaveRowsAndScalesHaveReplicas(t *testing.T) {
	f := servertest.Start(t)
	c := f.Admin
	table := func(path string) (out struct {
		ColumnDefinitions []metav1.TableColumnDefinition
		Rows              *[]struct{ Cells []any }
	},
	) {
		raw, err := c.CoreV1().RESTClient().Get().AbsPath(path).SetHeader("Accept", "application/json;as=Table;v=v1;g=meta.k8s.io").DoRaw(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if err := json.Unmarshal(raw, &out); err != nil {
			t.Fatal(err)
		}
		return out
	}
	if got := table("/api/v1/namespaces/default/pods"); got.Rows == nil {
		t.Error("an empty list has the rows null")
	}
	labels := map[string]string{"app": "a"}
	if _, err := c.AppsV1().Deployments("default").Create(t.Context(), &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: "d"}, Spec: appsv1.DeploymentSpec{
			Replicas: new(int32(3)), Selector: &metav1.LabelSelector{MatchLabels: labels},
			Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: servertest.Pod("", nil, nil).Spec},
		},
	}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	got := table("/apis/apps/v1/namespaces/default/deployments/d/scale")
	if len(got.ColumnDefinitions) != 4 || got.ColumnDefinitions[0].Format != "" || len(*got.Rows) != 1 || (*got.Rows)[0].Cells[0] != "d" || (*got.Rows)[0].Cells[1] != float64(3) {
		t.Errorf("table of a scale: %+v", got)
	}
}

func TestTheBookmarkAfterInitialEventsHasNoDefaults(t *testing.T) {
	w, err := servertest.Start(t).Admin.AppsV1().Deployments("default").Watch(t.Context(), metav1.ListOptions{
		SendInitialEvents: new(true), AllowWatchBookmarks: true, ResourceVersionMatch: metav1.ResourceVersionMatchNotOlderThan,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Stop()
	got := next(t, w).Object
	if d, ok := got.(*appsv1.Deployment); !ok || d.Annotations[metav1.InitialEventsAnnotationKey] != "true" || d.Spec.Replicas != nil || d.Spec.Strategy.Type != "" {
		t.Errorf("got %v", got)
	}
}
