package oldversions_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apiserver/pkg/server/options"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/restmapper"
	"k8s.io/client-go/scale"

	"skein.dev/skein/apiserver"
	"skein.dev/skein/apiserver/servertest"
)

const (
	extensions = "/apis/extensions/v1beta1/namespaces/default/"

	oldIngress = `
apiVersion: extensions/v1beta1
kind: Ingress
metadata: {name: shop}
spec:
  backend: {serviceName: home, servicePort: 80}
  rules:
  - http:
      paths:
      - {path: /old/*, backend: {serviceName: old, servicePort: http}}
      - {path: /mixed/*, backend: {service: {name: mixed, port: {number: 81}}}}
`
	oldWorkload = `
apiVersion: extensions/v1beta1
kind: KIND
metadata: {name: web}
spec:
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: web}]}
`
)

func create(t *testing.T, c kubernetes.Interface, path, manifest string) rest.Result {
	t.Helper()
	return c.Discovery().RESTClient().Post().AbsPath(path).Param("fieldValidation", "Strict").
		SetHeader("Content-Type", "application/yaml").Body([]byte(manifest)).Do(t.Context())
}

func createDeployment(t *testing.T, c kubernetes.Interface, name string) error {
	t.Helper()
	return create(t, c, extensions+"deployments", strings.NewReplacer("KIND", "Deployment", "{name: web}", "{name: "+name+"}").Replace(oldWorkload)).Error()
}

func toJSON(t *testing.T, v any) string {
	t.Helper()
	raw, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return string(raw)
}

func TestAnOldIngressIsStoredAsThePresentOneAndShownAsItWasAskedFor(t *testing.T) {
	f := servertest.Start(t)
	ctx, old := t.Context(), f.Admin.NetworkingV1beta1().Ingresses("default")
	events, err := old.Watch(ctx, metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer events.Stop()
	made := create(t, f.Admin, extensions+"ingresses", oldIngress)
	if w := made.Warnings(); made.Error() != nil || len(w) != 1 || !strings.Contains(w[0].Text, "use networking.k8s.io/v1 Ingress") {
		t.Fatalf("got %v with the warnings %v", made.Error(), w)
	}
	stored := func(want string) {
		t.Helper()
		if i, err := f.Admin.NetworkingV1().Ingresses("default").Get(ctx, "shop", metav1.GetOptions{}); err != nil || !strings.Contains(toJSON(t, i.Spec), want) {
			t.Errorf("stored is %s, %v\nwant %s", toJSON(t, i.Spec), err, want)
		}
	}
	stored(`{"defaultBackend":{"service":{"name":"home","port":{"number":80}}},"rules":[{"http":{"paths":[` +
		`{"path":"/old/*","pathType":"ImplementationSpecific","backend":{"service":{"name":"old","port":{"name":"http"}}}},` +
		`{"path":"/mixed/*","pathType":"ImplementationSpecific","backend":{"service":{"name":"mixed","port":{"number":81}}}}]}}]}`)

	list, err := old.List(ctx, metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	for _, shown := range []string{toJSON(t, list), toJSON(t, (<-events.ResultChan()).Object)} {
		for _, want := range []string{`"backend":{"serviceName":"home","servicePort":80}`, `{"serviceName":"old","servicePort":"http"}`} {
			if !strings.Contains(shown, want) {
				t.Errorf("%s lacks %s", shown, want)
			}
		}
	}

	if _, err := old.Patch(ctx, "shop", types.StrategicMergePatchType, []byte(`{"spec":{"backend":{"servicePort":"web"}}}`), metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := old.Patch(ctx, "shop", types.StrategicMergePatchType, []byte(`{"spec":{"defaultBackend":null}}`), metav1.PatchOptions{}); err != nil {
		t.Fatal(err) // as kubectl sends it after a manifest of the present version
	}
	stored(`"defaultBackend":{"service":{"name":"home","port":{"name":"web"}}}`)
	applied := strings.NewReplacer("extensions", "networking.k8s.io", "servicePort: http", "servicePort: 82", "  backend: {serviceName: home, servicePort: 80}\n", "").Replace(oldIngress)
	if _, err := old.Patch(ctx, "shop", types.ApplyPatchType, []byte(applied), metav1.PatchOptions{FieldManager: "test", Force: new(true)}); err != nil {
		t.Fatal(err)
	}
	stored(`{"name":"old","port":{"number":82}}`)

	if err := create(t, f.Admin, extensions+"ingresses", strings.Replace(oldIngress, "rules:", "ruled:", 1)).Error(); err == nil || !strings.Contains(err.Error(), `unknown field "spec.ruled"`) {
		t.Errorf("a wrong field: got %v", err)
	}
}

func TestOldWorkloadsTakeTheirSelectorFromTheTemplate(t *testing.T) {
	f := servertest.Start(t)
	for _, kind := range []string{"Deployment", "DaemonSet", "ReplicaSet"} {
		resource := strings.ToLower(kind) + "s"
		raw, err := create(t, f.Admin, extensions+resource, strings.Replace(oldWorkload, "KIND", kind, 1)).Raw()
		if err != nil || !strings.Contains(string(raw), `{"apiVersion":"extensions/v1beta1","kind":"`+kind) {
			t.Errorf("create a %s: got %s, %v", kind, raw, err)
		}
		raw, err = f.Admin.Discovery().RESTClient().Get().AbsPath("/apis/apps/v1/namespaces/default/"+resource).Param("labelSelector", "app=web").DoRaw(t.Context())
		if err != nil || !strings.Contains(string(raw), `"selector":{"matchLabels":{"app":"web"}}`) {
			t.Errorf("list %s by the template's label: got %s, %v", resource, raw, err)
		}
	}
}

func TestAnOldNameIsNoWayAroundRolesPoliciesAndAudit(t *testing.T) {
	audit := options.NewAuditOptions()
	audit.PolicyFile, audit.LogOptions.Path = filepath.Join(t.TempDir(), "policy.yaml"), filepath.Join(t.TempDir(), "audit.log")
	servertest.WriteFile(t, audit.PolicyFile, "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: Request, resources: [{group: apps}]}]")
	f := servertest.Start(t, func(c *apiserver.Config) { c.Audit = audit })
	ctx := t.Context()

	for _, group := range []string{"extensions", "apps"} {
		servertest.Allow(t, f.Admin, group, rbacv1.PolicyRule{APIGroups: []string{group}, Resources: []string{"*"}, Verbs: []string{"create"}})
		err := createDeployment(t, f.Client(t, f.User(t, group)), "by-"+group)
		if apierrors.IsForbidden(err) != (group == "extensions") || group == "apps" && err != nil {
			t.Errorf("with all rights in %s: got %v", group, err)
		}
	}
	servertest.Eventually(t, "the request in the audit log", func() bool {
		log, _ := os.ReadFile(audit.LogOptions.Path)
		return strings.Contains(string(log), `"name":"by-apps","apiGroup":"apps"`) && strings.Contains(string(log), `"k8s.io/deprecated":"true"`)
	})

	_, err := f.Admin.AdmissionregistrationV1().ValidatingAdmissionPolicies().Create(ctx, &admissionv1.ValidatingAdmissionPolicy{
		ObjectMeta: metav1.ObjectMeta{Name: "none"},
		Spec: admissionv1.ValidatingAdmissionPolicySpec{
			MatchConstraints: &admissionv1.MatchResources{MatchPolicy: new(admissionv1.Exact), ResourceRules: []admissionv1.NamedRuleWithOperations{{
				RuleWithOperations: admissionv1.RuleWithOperations{
					Operations: []admissionv1.OperationType{admissionv1.Create},
					Rule:       admissionv1.Rule{APIGroups: []string{"apps"}, APIVersions: []string{"v1"}, Resources: []string{"deployments"}},
				},
			}}},
			Validations: []admissionv1.Validation{{Expression: "false", Message: "no deployments"}},
		},
	}, metav1.CreateOptions{})
	if err == nil {
		_, err = f.Admin.AdmissionregistrationV1().ValidatingAdmissionPolicyBindings().Create(ctx, &admissionv1.ValidatingAdmissionPolicyBinding{
			ObjectMeta: metav1.ObjectMeta{Name: "none"},
			Spec:       admissionv1.ValidatingAdmissionPolicyBindingSpec{PolicyName: "none", ValidationActions: []admissionv1.ValidationAction{admissionv1.Deny}},
		}, metav1.CreateOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
	servertest.Eventually(t, "the policy for exactly apps/v1 to refuse the old version", func() bool {
		err := createDeployment(t, f.Admin, "refused")
		return err != nil && strings.Contains(err.Error(), "no deployments")
	})
}

func TestDiscoveryHasTheOldVersionsLastAndNoObjectTwice(t *testing.T) {
	f := servertest.Start(t)
	for _, legacy := range []bool{false, true} {
		c := discovery.NewDiscoveryClientForConfigOrDie(f.AdminConfig(t))
		c.UseLegacyDiscovery = legacy
		var groups []*restmapper.APIGroupResources
		servertest.Eventually(t, "the old versions in discovery", func() bool {
			groups, _ = restmapper.GetAPIGroupResources(c) // it is asked again
			_, old := restmapper.NewDiscoveryRESTMapper(groups).RESTMapping(schema.GroupKind{Group: "extensions", Kind: "Deployment"}, "v1beta1")
			_, beta := restmapper.NewDiscoveryRESTMapper(groups).RESTMapping(schema.GroupKind{Group: "networking.k8s.io", Kind: "Ingress"}, "v1beta1")
			return old == nil && beta == nil
		})
		for name, want := range map[string]string{"deployment": "apps/v1", "ingresses": "networking.k8s.io/v1"} {
			if got, err := restmapper.NewDiscoveryRESTMapper(groups).ResourceFor(schema.GroupVersionResource{Resource: name}); err != nil || got.GroupVersion().String() != want {
				t.Errorf("%s means %v, %v; want %s", name, got, err, want)
			}
		}
		for _, g := range groups {
			if g.Group.Name == "metrics.k8s.io" || g.Group.Name == "scheduling.k8s.io" {
				continue // their kinds of v1beta1 have no other version
			}
			for _, r := range g.VersionedResources["v1beta1"] {
				if slices.Contains(r.Verbs, "list") || len(r.Categories) > 0 {
					t.Errorf("who goes through all kinds meets %s of %s", r.Name, g.Group.Name)
				}
			}
		}
	}
}

// Helm and Flux read an object under the name that has left their manifests, and delete it unless
// it has their annotation.
func TestWhoPrunesOneNameOfAnObjectIsToldToKeepIt(t *testing.T) {
	f := servertest.Start(t)
	const apps = "/apis/apps/v1/namespaces/default/"
	for name, tt := range map[string]struct{ owner, keep string }{
		"helm":   {"annotations: {meta.helm.sh/release-name: r}", `"helm.sh/resource-policy":"keep"`},
		"flux":   {"labels: {kustomize.toolkit.fluxcd.io/name: k}", `"kustomize.toolkit.fluxcd.io/prune":"disabled"`},
		"nobody": {"labels: {a: b}", ""},
	} {
		old := strings.NewReplacer("KIND", "Deployment", "{name: web}", "{name: "+name+", "+tt.owner+"}").Replace(oldWorkload)
		present := strings.NewReplacer("extensions/v1beta1", "apps/v1", "\nspec:", "\nspec:\n  selector: {matchLabels: {app: web}}").Replace(old)
		for _, step := range []struct{ manifest, writeAt, readAt, want string }{
			{present, apps, extensions, tt.keep},
			{old, extensions, apps, tt.keep},
			{present, apps, apps, ""},
		} {
			c := f.Admin.Discovery().RESTClient()
			err := c.Patch(types.ApplyPatchType).AbsPath(step.writeAt, "deployments", name).Param("fieldManager", name).Body([]byte(step.manifest)).Do(t.Context()).Error()
			if err != nil {
				t.Fatal(err)
			}
			raw, err := c.Get().AbsPath(step.readAt, "deployments", name).DoRaw(t.Context())
			isKept := strings.Contains(string(raw), "resource-policy") || strings.Contains(string(raw), "/prune")
			if err != nil || isKept != (step.want != "") || !strings.Contains(string(raw), step.want) {
				t.Errorf("%s, written at %s and read at %s: got %s, %v; want %q", name, step.writeAt, step.readAt, raw, err, step.want)
			}
		}
	}
}

func TestAnOldWorkloadKeepsItsSelectorWhenItsTemplateGainsALabel(t *testing.T) {
	f := servertest.Start(t)
	c := f.Admin.Discovery().RESTClient()
	for _, kind := range []string{"Deployment", "DaemonSet", "ReplicaSet"} {
		for i, r := range []*rest.Request{
			c.Patch(types.ApplyPatchType), // creates it
			c.Patch(types.ApplyPatchType),
			c.Put().SetHeader("Content-Type", "application/yaml"),
		} {
			labels := []string{"{app: web}", "{app: web, a: b}", "{app: web, c: d}"}[i]
			raw, err := r.AbsPath(extensions, strings.ToLower(kind)+"s", "web").Param("fieldManager", "test").
				Body([]byte(strings.NewReplacer("KIND", kind, "{app: web}", labels).Replace(oldWorkload))).DoRaw(t.Context())
			if err != nil || !strings.Contains(string(raw), `"selector":{"matchLabels":{"app":"web"}}`) {
				t.Errorf("%s with %s: got %s, %v", kind, labels, raw, err)
			}
		}
	}
}

func TestOldWorkloadsAreScaledAsKubectlDoesIt(t *testing.T) {
	f := servertest.Start(t)
	kinds := scale.NewDiscoveryScaleKindResolver(f.Admin.Discovery())
	for _, kind := range []string{"Deployment", "ReplicaSet"} {
		resource := schema.GroupVersionResource{Group: "extensions", Version: "v1beta1", Resource: strings.ToLower(kind) + "s"}
		if err := create(t, f.Admin, extensions+resource.Resource, strings.Replace(oldWorkload, "KIND", kind, 1)).Error(); err != nil {
			t.Fatal(err)
		}
		if got, err := kinds.ScaleForResource(resource); err != nil || got.GroupVersion().String() != "autoscaling/v1" {
			t.Errorf("the scale of %s is %v, %v", kind, got, err)
		}
		raw, err := f.Admin.Discovery().RESTClient().Patch(types.MergePatchType).AbsPath(extensions, resource.Resource, "web", "scale").
			Body([]byte(`{"spec":{"replicas":3}}`)).DoRaw(t.Context())
		if err != nil || !strings.Contains(string(raw), `"spec":{"replicas":3}`) {
			t.Errorf("scale a %s: got %s, %v", kind, raw, err)
		}
	}
}

// A peer of an earlier release deletes every APIService with that label that it does not know.
func TestTheAPIServicesOfOldVersionsAreNotAutoManagedAndComeBack(t *testing.T) {
	f := servertest.Start(t)
	c := f.Admin.Discovery().RESTClient()
	for _, name := range []string{"v1beta1.extensions", "v1beta1.networking.k8s.io", "v1beta1.extensions"} {
		path := "/apis/apiregistration.k8s.io/v1/apiservices/" + name
		var raw []byte
		servertest.Eventually(t, name, func() bool {
			var err error
			raw, err = c.Get().AbsPath(path).DoRaw(t.Context())
			return err == nil
		})
		if strings.Contains(string(raw), "automanaged") {
			t.Errorf("%s is auto-managed", name)
		}
		if err := c.Delete().AbsPath(path).Do(t.Context()).Error(); err != nil {
			t.Fatal(err)
		}
	}
}
