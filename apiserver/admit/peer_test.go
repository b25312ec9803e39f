package admit_test

import (
	"encoding/json"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"

	meshv1 "skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/apiserver/servertest"
)

// testMesh is a server that has the full peers a and b and the worker w on record.
type testMesh struct {
	*servertest.Server

	admin, script, daemon dynamic.ResourceInterface // for Peers; admin is a command of the mesh
}

func startMesh(t *testing.T) testMesh {
	t.Helper()
	s := servertest.Start(t)
	peersAs := func(cfg *rest.Config) dynamic.ResourceInterface {
		return dynamic.NewForConfigOrDie(cfg).Resource(meshv1.SchemeGroupVersion.WithResource("peers"))
	}
	adminWith := func(agent string) dynamic.ResourceInterface {
		cfg := rest.CopyConfig(s.AdminConfig(t))
		cfg.UserAgent = agent
		return peersAs(cfg)
	}
	m := testMesh{s, adminWith("skein.next/v0.0.0 (linux/amd64)"), adminWith("OpenAPI-Generator/31.0.0/python"), peersAs(s.ClientConfig(user.APIServerUser))}
	for name, class := range map[string]meshv1.Class{"a": meshv1.Full, "b": meshv1.Full, "w": meshv1.Worker} {
		if _, err := m.daemon.Create(t.Context(), newPeerRecord(t, name, class), metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	return m
}

func newPeerSpec(name string, class meshv1.Class) meshv1.PeerSpec {
	return meshv1.PeerSpec{ServerID: name, Class: class, Addresses: []string{"192.0.2.1"}, Port: 6443, Fingerprint: strings.Repeat("ab", 32)}
}

func newPeerRecord(t *testing.T, name string, class meshv1.Class) *unstructured.Unstructured {
	t.Helper()
	obj, err := runtime.DefaultUnstructuredConverter.ToUnstructured(&meshv1.Peer{
		TypeMeta:   metav1.TypeMeta{APIVersion: meshv1.SchemeGroupVersion.String(), Kind: "Peer"},
		ObjectMeta: named("", name), Spec: newPeerSpec(name, class),
	})
	if err != nil {
		t.Fatal(err)
	}
	return &unstructured.Unstructured{Object: obj}
}

func patchPeer(t *testing.T, peers dynamic.ResourceInterface, name, patch string, options metav1.PatchOptions) error {
	t.Helper()
	_, err := peers.Patch(t.Context(), name, types.MergePatchType, []byte(patch), options)
	return err
}

// expectVerdict wants a refusal that has these words, or success if there are none.
func expectVerdict(t *testing.T, rule string, err error, refusal string) {
	t.Helper()
	if refusal == "" && err != nil || refusal != "" && (!apierrors.IsForbidden(err) || !strings.Contains(err.Error(), refusal)) {
		t.Errorf("%s: got %v, want the refusal %q", rule, err, refusal)
	}
}

const markLeaving = `{"spec":{"leaving":true}}`

func TestOnlyAPeerThatLeavesCanBeDeleted(t *testing.T) {
	m, ctx := startMesh(t), t.Context()
	foreground := metav1.DeletePropagationForeground
	expectVerdict(t, "a full peer", m.admin.Delete(ctx, "a", metav1.DeleteOptions{}), "`skein remove a`")
	expectVerdict(t, "a worker", m.admin.Delete(ctx, "w", metav1.DeleteOptions{}), "`skein remove w`")
	expectVerdict(t, "by way of a finalizer", m.admin.Delete(ctx, "a", metav1.DeleteOptions{PropagationPolicy: &foreground}), "`skein remove a`")
	expectVerdict(t, "all at once", m.admin.DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{}), "`skein remove a`")
	expectVerdict(t, "the mark of a removal", patchPeer(t, m.admin, "a", markLeaving, metav1.PatchOptions{}), "")
	expectVerdict(t, "the last full peer leaves", patchPeer(t, m.admin, "b", markLeaving, metav1.PatchOptions{}), "last remaining full peer")
	expectVerdict(t, "or is demoted", patchPeer(t, m.daemon, "b", `{"spec":{"class":"Worker"}}`, metav1.PatchOptions{}), "last remaining full peer")
	expectVerdict(t, "one that leaves", m.admin.Delete(ctx, "a", metav1.DeleteOptions{}), "")
}

func TestToolsCannotChangeWhoAPeerIs(t *testing.T) {
	m := startMesh(t)
	before, err := json.Marshal(newPeerSpec("before", meshv1.Full))
	if err != nil {
		t.Fatal(err)
	}
	note, err := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": map[string]string{"mesh.skein.dev/spec-before": string(before)}}})
	if err != nil {
		t.Fatal(err)
	}
	if err := patchPeer(t, m.daemon, "w", string(note), metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
	for _, row := range []struct {
		peer, patch     string
		byTool, byAdmin bool // who may; the daemon always does
	}{
		{"a", `{"spec":{"zone":"z"},"metadata":{"labels":{"a":"b"},"annotations":{"c":"d"}}}`, true, true},
		{"a", markLeaving, false, true},
		{"a", `{"spec":{"serverID":"new"}}`, false, true},
		{"a", `{"metadata":{"annotations":{"mesh.skein.dev/removal":"{\"final\":true}"}}}`, false, true},
		{"w", `{"spec":` + string(before) + `}`, false, true},
		{"w", `{"spec":{"class":"Full"}}`, false, false},
		{"a", `{"spec":{"class":"Worker"}}`, false, false},
		{"a", `{"spec":{"fingerprint":"` + strings.Repeat("cd", 32) + `"}}`, false, false},
		{"a", `{"spec":{"addresses":["192.0.2.2"]}}`, false, false},
		{"a", `{"spec":{"podCIDRs":["10.1.0.0/24"]}}`, false, false},
		{"a", `{"spec":{"serverID":"new","leaving":true}}`, false, false},
	} {
		try := func(who string, peers dynamic.ResourceInterface, manager string, may bool) {
			err := patchPeer(t, peers, row.peer, row.patch, metav1.PatchOptions{FieldManager: manager, DryRun: []string{metav1.DryRunAll}})
			expectVerdict(t, who+" "+row.patch, err, map[bool]string{false: "the cluster manages this object"}[may])
		}
		try("kubectl", m.admin, "kubectl-patch", row.byTool)
		try("a client without a field manager", m.script, "", row.byTool)
		try("the manifests directory", m.daemon, "skein-manifests", row.byTool)
		try("a command of the mesh", m.admin, "", row.byAdmin)
		try("the daemon", m.daemon, "", true)
	}
	apply := metav1.ApplyOptions{FieldManager: "gitops", Force: true}
	_, err = m.admin.Apply(t.Context(), "a", newPeerRecord(t, "a", meshv1.Full), apply)
	expectVerdict(t, "applied as it is", err, "")
	_, err = m.admin.Apply(t.Context(), "a", newPeerRecord(t, "a", meshv1.Worker), apply)
	expectVerdict(t, "applied as it once was", err, "the cluster manages this object")
	_, err = m.admin.Apply(t.Context(), "removed", newPeerRecord(t, "removed", meshv1.Full), apply)
	expectVerdict(t, "applied after its removal", err, "`skein join`")
	_, err = m.admin.Create(t.Context(), newPeerRecord(t, "removed", meshv1.Full), metav1.CreateOptions{FieldManager: "kubectl-create"})
	expectVerdict(t, "created after its removal", err, "`skein join`")
	_, err = m.script.Create(t.Context(), newPeerRecord(t, "removed", meshv1.Full), metav1.CreateOptions{})
	expectVerdict(t, "created without a field manager", err, "`skein join`")
}

// An older version names no program when it writes a Peer through another peer, so package http names itself.
func TestAPeerOfAnOlderVersionCanLeaveAndComeBackAsANewServer(t *testing.T) {
	cfg := rest.CopyConfig(startMesh(t).AdminConfig(t))
	cfg.UserAgent = "Go-http-client/2.0"
	older := dynamic.NewForConfigOrDie(cfg).Resource(meshv1.SchemeGroupVersion.WithResource("peers"))
	for _, patch := range []string{`{"spec":{"serverID":"next"}}`, `{"spec":{"leaving":true}}`} {
		_, err := older.Patch(t.Context(), "a", types.MergePatchType, []byte(patch), metav1.PatchOptions{})
		expectVerdict(t, patch, err, "")
	}
}

func TestTheNodeOfAPeerThatIsReadyCannotBeDeleted(t *testing.T) {
	m, ctx := startMesh(t), t.Context()
	nodes := m.Admin.CoreV1().Nodes()
	for name, ready := range map[string]corev1.ConditionStatus{"a": "True", "b": "Unknown", "w": "True", "fake": "True"} {
		n := &corev1.Node{ObjectMeta: named("", name), Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}}}}
		if _, err := nodes.Create(ctx, n, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	expectVerdict(t, "of a worker", nodes.Delete(ctx, "w", metav1.DeleteOptions{}), "`skein remove w`")
	expectVerdict(t, "of a lost machine", nodes.Delete(ctx, "b", metav1.DeleteOptions{}), "")
	expectVerdict(t, "of no peer", nodes.Delete(ctx, "fake", metav1.DeleteOptions{}), "")
	expectVerdict(t, "all at once", nodes.DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{}), "`skein remove a`")
	expectVerdict(t, "the mark of a leave", patchPeer(t, m.admin, "a", markLeaving, metav1.PatchOptions{}), "")
	expectVerdict(t, "of a peer that leaves", nodes.Delete(ctx, "a", metav1.DeleteOptions{}), "")
}

func TestAPruneLeavesWhatTheClusterNeeds(t *testing.T) {
	c, ctx, now := servertest.Start(t).Admin, t.Context(), metav1.DeleteOptions{}
	rbac := c.RbacV1()
	expectVerdict(t, "the namespace of leases", c.CoreV1().Namespaces().Delete(ctx, corev1.NamespaceNodeLease, now), "may not be deleted")
	expectVerdict(t, "a role", rbac.ClusterRoles().Delete(ctx, "system:kube-scheduler", now), "the cluster needs")
	expectVerdict(t, "a role in a namespace", rbac.Roles("kube-system").Delete(ctx, "system:skein-worker", now), "the cluster needs")
	expectVerdict(t, "its binding", rbac.RoleBindings("kube-system").Delete(ctx, "system:skein-worker", now), "the cluster needs")
	expectVerdict(t, "all bindings", rbac.ClusterRoleBindings().DeleteCollection(ctx, now, metav1.ListOptions{}), "the cluster needs")

	_, err := c.StorageV1().CSIDrivers().Create(ctx, &storagev1.CSIDriver{ObjectMeta: named("", "local.skein.dev")}, metav1.CreateOptions{})
	expectVerdict(t, "the driver is made", err, "")
	expectVerdict(t, "the driver", c.StorageV1().CSIDrivers().Delete(ctx, "local.skein.dev", now), "local volumes need")

	_, err = rbac.ClusterRoles().Create(ctx, &rbacv1.ClusterRole{ObjectMeta: named("", "system:coredns")}, metav1.CreateOptions{})
	expectVerdict(t, "an add-on's role is made", err, "")
	expectVerdict(t, "an add-on's role", rbac.ClusterRoles().Delete(ctx, "system:coredns", now), "")

	takeOver := `{"metadata":{"annotations":{"` + rbacv1.AutoUpdateAnnotationKey + `":"false"}}}`
	_, err = rbac.ClusterRoles().Patch(ctx, "system:monitoring", types.MergePatchType, []byte(takeOver), metav1.PatchOptions{})
	expectVerdict(t, "a role is taken over", err, "")
	expectVerdict(t, "a role that was taken over", rbac.ClusterRoles().Delete(ctx, "system:monitoring", now), "")
}
