package outofprocess_test

import (
	"encoding/json"
	"net/http"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/history/historytest"
	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/api/member/membertest"
	"skein.dev/skein/apiserver"
	"skein.dev/skein/apiserver/servertest"
	"skein.dev/skein/logs"
)

func TestEventsAreRecordedFromAnAPIApartAndFoundByWhoMayListThem(t *testing.T) {
	var searcher http.ServeMux
	api := servertest.Start(t, func(c *apiserver.Config) {
		c.Handlers = []apiserver.Handler{{Path: logsearch.Path, Handler: &searcher}}
	})
	ctx := t.Context()
	event, err := api.Admin.CoreV1().Events("default").Create(ctx, &corev1.Event{
		ObjectMeta: metav1.ObjectMeta{Name: "e"}, InvolvedObject: corev1.ObjectReference{Kind: "Pod", Namespace: "default", Name: "web"},
		Type: "Warning", Reason: "BackOff", Message: "it fails", Count: 1,
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	kit := informed(api.Kit(t, "n1", "logs", "system:skein-logs"))
	var network historytest.Network
	mesh := network.Mesh("n1", membertest.New("n1"))
	recorder := logs.NewRecorder(logs.RecorderConfig{
		Self: "n1", Dir: t.TempDir(), PodLogDir: t.TempDir(), MaxBytes: 1 << 20, Pods: kit.Informers, Namespaces: kit.Informers, Mesh: mesh, Client: kit.Client, Log: kit.Log,
	})
	network.Serve("n1", recorder)
	searcher.Handle("/", logs.NewSearcher(logs.SearcherConfig{
		Mesh: mesh, Namespaces: kit.Informers.Core().V1().Namespaces().Lister(),
		Allow: api.Allow,
	}))
	run(t, kit.Informers, recorder.Run)

	if _, err := api.Admin.RbacV1().RoleBindings("default").Create(ctx, &rbacv1.RoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: "ann"}, Subjects: []rbacv1.Subject{{Kind: "User", Name: "ann"}},
		RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: "system:aggregate-to-view"},
	}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	await := func(user string, want ...string) {
		t.Helper()
		client := api.Client(t, api.User(t, user)).Discovery().RESTClient()
		servertest.Eventually(t, "the lines of "+user, func() bool {
			var result logsearch.Result
			raw, err := client.Get().AbsPath(logsearch.Path).DoRaw(ctx)
			return err == nil && json.Unmarshal(raw, &result) == nil &&
				slices.EqualFunc(result.Lines, want, func(l logsearch.Line, text string) bool { return l.Text == text && l.Pod == "web" })
		})
	}
	await("ann", "Warning BackOff Pod/web: it fails")
	event.Count = 2
	if _, err := api.Admin.CoreV1().Events("default").Update(ctx, event, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	await("ann", "Warning BackOff Pod/web: it fails", "Warning BackOff Pod/web: it fails (x2)")
	await("bob")
	only(t, kit.Client, reading("/pods", "/namespaces", "/events")...)
}
