package aggregation_test

import (
	"encoding/json"
	"slices"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	"k8s.io/kube-aggregator/pkg/apis/apiregistration/v1/helper"
	aggclient "k8s.io/kube-aggregator/pkg/client/clientset_generated/clientset/typed/apiregistration/v1"

	"skein.dev/skein/apiserver/servertest"
)

// Helm, for one, refuses to install metrics-server where its APIService is
// another's.
func TestWhoInstallsMetricsServerFindsNothingInTheWay(t *testing.T) {
	f := servertest.Start(t)
	client, err := aggclient.NewForConfig(f.AdminConfig(t))
	if err != nil {
		t.Fatal(err)
	}
	services, kube := client.APIServices(), f.Admin
	const name = "v1beta1.metrics.k8s.io"
	isHidden := func() bool {
		_, err := services.Get(t.Context(), name, metav1.GetOptions{})
		list, listErr := services.List(t.Context(), metav1.ListOptions{})
		if listErr != nil {
			t.Fatal(listErr)
		}
		return apierrors.IsNotFound(err) && len(list.Items) > 0 &&
			!slices.ContainsFunc(list.Items, func(s apiregistrationv1.APIService) bool { return s.Name == name })
	}
	theirs := &apiregistrationv1.APIService{
		TypeMeta:   metav1.TypeMeta{APIVersion: "apiregistration.k8s.io/v1", Kind: "APIService"},
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: apiregistrationv1.APIServiceSpec{
			Group: "metrics.k8s.io", Version: "v1beta1", GroupPriorityMinimum: 100, VersionPriority: 100, InsecureSkipTLSVerify: true,
			Service: &apiregistrationv1.ServiceReference{Namespace: "kube-system", Name: "metrics-server"},
		},
	}
	for how, install := range map[string]func() (*apiregistrationv1.APIService, error){
		"created": func() (*apiregistrationv1.APIService, error) {
			return services.Create(t.Context(), theirs, metav1.CreateOptions{})
		},
		"applied by the server": func() (*apiregistrationv1.APIService, error) {
			return services.Patch(t.Context(), name, types.ApplyPatchType, encode(t, theirs), metav1.PatchOptions{FieldManager: "helm"})
		},
	} {
		servertest.Eventually(t, "this server serves the group", func() bool { return servesMetrics(t, kube) })
		if !isHidden() {
			t.Errorf("before it was %s: users see the APIService of this server", how)
		}
		got, err := install()
		if err != nil {
			t.Fatalf("%s: %v", how, err)
		}
		if got.Spec.Service == nil || got.UID == "" || got.Spec.GroupPriorityMinimum != 100 {
			t.Errorf("%s: got %+v", how, got)
		}
		if _, err := services.Create(t.Context(), theirs, metav1.CreateOptions{}); !apierrors.IsAlreadyExists(err) {
			t.Errorf("%s, and created again: got %v, want that it exists", how, err)
		}
		servertest.Eventually(t, "requests go to the other server, which is not there", func() bool { return !servesMetrics(t, kube) })
		if err := services.Delete(t.Context(), name, metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	servertest.Eventually(t, "this server serves the group again", func() bool { return servesMetrics(t, kube) && isHidden() })
}

func TestKubectlSeesTheAPIServicesOfMetricsAndReplacesThem(t *testing.T) {
	f := servertest.Start(t)
	cfg := f.AdminConfig(t)
	cfg.UserAgent = "kubectl/v1.37.2"
	services := aggclient.NewForConfigOrDie(cfg).APIServices()
	waitForOwn := func(name string) {
		t.Helper()
		servertest.Eventually(t, name+" is listed and available", func() bool {
			list, err := services.List(t.Context(), metav1.ListOptions{FieldSelector: "metadata.name=" + name})
			svc, getErr := services.Get(t.Context(), name, metav1.GetOptions{})
			return err == nil && getErr == nil && len(list.Items) == 1 && svc.Spec.Service == nil && helper.IsAPIServiceConditionTrue(svc, apiregistrationv1.Available)
		})
	}
	for _, name := range []string{"v1beta1.custom.metrics.k8s.io", "v1beta2.custom.metrics.k8s.io", "v1beta1.external.metrics.k8s.io"} {
		waitForOwn(name)
	}
	const name = "v1beta1.metrics.k8s.io"
	theirs := &apiregistrationv1.APIService{
		TypeMeta:   metav1.TypeMeta{APIVersion: "apiregistration.k8s.io/v1", Kind: "APIService"},
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: apiregistrationv1.APIServiceSpec{
			Group: "metrics.k8s.io", Version: "v1beta1", GroupPriorityMinimum: 100, VersionPriority: 100, InsecureSkipTLSVerify: true,
			Service: &apiregistrationv1.ServiceReference{Namespace: "kube-system", Name: "metrics-server"},
		},
	}
	for _, how := range []types.PatchType{"create", types.MergePatchType, types.ApplyPatchType} {
		waitForOwn(name)
		var got *apiregistrationv1.APIService
		var err error
		if how == "create" {
			got, err = services.Create(t.Context(), theirs, metav1.CreateOptions{})
		} else {
			got, err = services.Patch(t.Context(), name, how, encode(t, theirs), metav1.PatchOptions{FieldManager: "kubectl"})
		}
		if err != nil || got.Spec.Service == nil {
			t.Fatalf("%s: got %+v, %v", how, got, err)
		}
		if err := services.Delete(t.Context(), name, metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
	}
}

func servesMetrics(t *testing.T, c kubernetes.Interface) bool {
	t.Helper()
	groups, err := c.Discovery().ServerGroups()
	if err != nil {
		t.Fatal(err)
	}
	listed := slices.ContainsFunc(groups.Groups, func(g metav1.APIGroup) bool { return g.Name == "metrics.k8s.io" })
	_, err = c.Discovery().RESTClient().Get().AbsPath("/apis/metrics.k8s.io/v1beta1/nodes").DoRaw(t.Context())
	return listed && err == nil
}

func encode(t *testing.T, obj any) []byte {
	t.Helper()
	raw, err := json.Marshal(obj)
	if err != nil {
		t.Fatal(err)
	}
	return raw
}
