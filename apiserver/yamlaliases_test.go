package apiserver_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	crdclient "k8s.io/apiextensions-apiserver/pkg/client/clientset/clientset"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/apiserver/servertest"
)

func TestYAMLAliasesCannotExpandABodyBeyondItsLimit(t *testing.T) {
	f := servertest.Start(t)
	servertest.CreateConfigMap(t, f.Admin, servertest.ConfigMap("a", nil))
	if _, err := crdclient.NewForConfigOrDie(f.AdminConfig(t)).ApiextensionsV1().CustomResourceDefinitions().Create(t.Context(), servertest.CronTabs(), metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	const configMaps, tabs = "/api/v1/namespaces/default/configmaps", "/apis/stable.example.com/v1/namespaces/default/crontabs"
	servertest.Eventually(t, "the custom resource is served", func() bool { return f.Admin.RESTClient().Get().AbsPath(tabs).Do(t.Context()).Error() == nil })
	send := func(method, path, media string, aliases int) (code int, err error) {
		body := "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata:\n  first: &a " + strings.Repeat("a", 100_000) + "\n"
		for i := range aliases {
			body = fmt.Sprintf("%s  k%d: *a\n", body, i)
		}
		err = f.Admin.RESTClient().Verb(method).AbsPath(path).Param("fieldManager", "test").SetHeader("Content-Type", media).
			Body([]byte(body)).Do(t.Context()).StatusCode(&code).Error()
		return code, err
	}
	for _, c := range []struct{ method, path, media string }{
		{http.MethodPost, configMaps, "application/yaml"},
		{http.MethodPost, configMaps, "application/json"},
		{http.MethodPut, configMaps + "/a", "application/yaml"},
		{http.MethodPatch, configMaps + "/a", "application/apply-patch+yaml"},
		{http.MethodPatch, configMaps + "/a", "application/strategic-merge-patch+json"},
		{http.MethodDelete, configMaps + "/a", "application/yaml"},
		{http.MethodDelete, configMaps, "application/yaml"},
		{http.MethodPost, tabs, "application/yaml"},
		{http.MethodPatch, tabs + "/a", "application/apply-patch+yaml"},
		{http.MethodPost, "/apis/extensions/v1beta1/namespaces/default/deployments", "application/yaml"},
		{http.MethodPost, "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", "application/yaml"},
	} {
		if code, err := send(c.method, c.path, c.media, 32); code != http.StatusRequestEntityTooLarge || !strings.Contains(fmt.Sprint(err), "aliases") {
			t.Errorf("%s %s as %s: got %d, %.200v", c.method, c.path, c.media, code, err)
		}
	}
	if _, err := send(http.MethodPut, configMaps+"/a", "application/yaml", 3); err != nil {
		t.Errorf("a few aliases: %v", err)
	}
}
