package admit_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"iter"
	"strings"
	"testing"

	admissionregistrationv1 "k8s.io/api/admissionregistration/v1"
	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	resourcev1 "k8s.io/api/resource/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/client-go/kubernetes/scheme"

	"skein.dev/skein/apiserver/admit"
	"skein.dev/skein/apiserver/authz"
)

// cluster holds objects by "group/resource", like the replica.
type cluster map[string][]runtime.Object

func (c cluster) add(objs ...runtime.Object) cluster {
	for _, obj := range objs {
		_, resource := typeOf(obj)
		key := resource.Group + "/" + resource.Resource
		c[key] = append(c[key], obj)
	}
	return c
}

func typeOf(obj runtime.Object) (schema.GroupVersionKind, schema.GroupVersionResource) {
	kinds, _, err := scheme.Scheme.ObjectKinds(obj)
	if err != nil {
		panic(err)
	}
	plural, _ := meta.UnsafeGuessKindToResource(kinds[0])
	return kinds[0], plural
}

func (c cluster) Each(resource, namespace string) iter.Seq[runtime.Object] {
	return func(yield func(runtime.Object) bool) {
		for _, obj := range c[resource] {
			m, err := meta.Accessor(obj)
			if err == nil && (namespace == "" || m.GetNamespace() == namespace) && !yield(obj) {
				return
			}
		}
	}
}

func (c cluster) Get(resource, namespace, name string) runtime.Object {
	for obj := range c.Each(resource, namespace) {
		if m, err := meta.Accessor(obj); err == nil && m.GetName() == name {
			return obj
		}
	}
	return nil
}

func (c cluster) ServiceAccount(namespace, name string) *corev1.ServiceAccount {
	sa, _ := c.Get("/serviceaccounts", namespace, name).(*corev1.ServiceAccount)
	return sa
}

func (c cluster) Pod(namespace, name string) *corev1.Pod {
	p, _ := c.Get("/pods", namespace, name).(*corev1.Pod)
	return p
}

func (c cluster) Node(name string) *corev1.Node {
	n, _ := c.Get("/nodes", "", name).(*corev1.Node)
	return n
}

func (cluster) CatchUp(context.Context) error { return nil }

// request is written by root, who may do everything, unless it names a user.
type request struct {
	user   string
	groups []string            // of a node, beside that of all
	op     admission.Operation // "" is Create
	obj    runtime.Object
	old    runtime.Object
	sub    string
}

// admit runs the rules as the API server does: all that change the object, then
// all that check it.
func (c cluster) admit(t *testing.T, r request, enabled ...string) error {
	t.Helper()
	rule := func(group string, resources []string, verbs ...string) rbacv1.PolicyRule {
		return rbacv1.PolicyRule{APIGroups: []string{group}, Resources: resources, Verbs: verbs}
	}
	signers := rule(certificatesv1.GroupName, []string{"signers"}, "approve", "attest")
	signers.ResourceNames = []string{"example.com/*"}
	roles := map[string][]rbacv1.PolicyRule{
		"root": {rule("*", []string{"*"}, "*"), {NonResourceURLs: []string{"*"}, Verbs: []string{"*"}}},
		"ann":  {rule("", []string{"pods"}, "get", "list"), signers},
	}
	var policy authz.Policy
	for name, rules := range roles {
		policy.ClusterRoles = append(policy.ClusterRoles, &rbacv1.ClusterRole{ObjectMeta: named("", name), Rules: rules})
		policy.ClusterRoleBindings = append(policy.ClusterRoleBindings, &rbacv1.ClusterRoleBinding{
			RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: name}, Subjects: []rbacv1.Subject{{Kind: rbacv1.UserKind, Name: name}},
		})
	}
	rbac := authz.NewRBAC(func() authz.Policy { return policy })
	chain := admit.Chain(admit.Config{
		Reader: c, Authorizer: rbac, RBAC: rbac, Plugins: admit.Plugins{Enabled: enabled},
		Resource: func(gvk schema.GroupVersionKind) string {
			plural, _ := meta.UnsafeGuessKindToResource(gvk)
			return plural.Resource
		},
	})
	subject := r.obj
	if subject == nil {
		subject = r.old
	}
	m, err := meta.Accessor(subject)
	if err != nil {
		t.Fatal(err)
	}
	who := &user.DefaultInfo{Name: r.user}
	if r.user == "" {
		who.Name = "root"
	}
	if strings.HasPrefix(r.user, "system:node:") {
		who.Groups = append([]string{user.NodesGroup}, r.groups...)
	}
	if r.op == "" {
		r.op = admission.Create
	}
	kind, plural := typeOf(subject)
	a := admission.NewAttributesRecord(r.obj, r.old, kind, m.GetNamespace(), m.GetName(), plural, r.sub, r.op, nil, false, who)
	if err := chain.(admission.MutationInterface).Admit(t.Context(), a, nil); err != nil {
		return err
	}
	return chain.(admission.ValidationInterface).Validate(t.Context(), a, nil)
}

func named(namespace, name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: namespace, Name: name}
}

func namespace(name string, phase corev1.NamespacePhase, labels map[string]string) *corev1.Namespace {
	return &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: labels}, Status: corev1.NamespaceStatus{Phase: phase}}
}

// pod is a valid one of the namespace default, changed.
func pod(change ...func(*corev1.Pod)) *corev1.Pod {
	p := &corev1.Pod{ObjectMeta: named("default", "p"), Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "i"}}}}
	for _, c := range change {
		c(p)
	}
	return p
}

func cpu(amount string) corev1.ResourceList {
	return corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(amount)}
}

// newCluster has a namespace and an account for pods, and one object for each
// rule that looks for one.
func newCluster() cluster {
	low, high := int32(100), int32(500)
	return cluster{}.add(
		namespace("default", corev1.NamespaceActive, nil), namespace("ending", corev1.NamespaceTerminating, nil),
		namespace("safe", corev1.NamespaceActive, map[string]string{"pod-security.kubernetes.io/enforce": "baseline"}),
		namespace("devices", corev1.NamespaceActive, map[string]string{resourcev1.DRAAdminNamespaceLabelKey: "true"}),
		&corev1.ServiceAccount{ObjectMeta: named("default", "default")}, &corev1.ServiceAccount{ObjectMeta: named("safe", "default")},
		&corev1.ServiceAccount{
			ObjectMeta: named("default", "puller"), AutomountServiceAccountToken: new(bool),
			ImagePullSecrets: []corev1.LocalObjectReference{{Name: "registry"}},
		},
		&schedulingv1.PriorityClass{ObjectMeta: named("", "low"), Value: low, GlobalDefault: true},
		&schedulingv1.PriorityClass{ObjectMeta: named("", "high"), Value: high},
		&schedulingv1.PriorityClass{ObjectMeta: named("", "idle"), Value: 1},
		&corev1.LimitRange{ObjectMeta: named("default", "limits"), Spec: corev1.LimitRangeSpec{Limits: []corev1.LimitRangeItem{{
			Type: corev1.LimitTypeContainer, Max: cpu("1"), Default: cpu("500m"), DefaultRequest: cpu("250m"),
		}}}},
		&corev1.Service{ObjectMeta: named("default", "web"), Spec: corev1.ServiceSpec{ClusterIPs: []string{"10.96.0.9"}}},
		&corev1.Pod{ObjectMeta: named("default", "on-a"), Spec: corev1.PodSpec{NodeName: "a"}},
		&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "a", UID: "a-uid"}},
	)
}

func address(service string) *networkingv1.IPAddress {
	return &networkingv1.IPAddress{ObjectMeta: named("", "10.96.0.9"), Spec: networkingv1.IPAddressSpec{
		ParentRef: &networkingv1.ParentReference{Resource: "services", Namespace: "default", Name: service},
	}}
}

// certificateRequest asks for a client certificate of the API for a member of a group.
func certificateRequest(t *testing.T, signer, group string) *certificatesv1.CertificateSigningRequest {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{Subject: pkix.Name{Organization: []string{group}}}, key)
	if err != nil {
		t.Fatal(err)
	}
	return &certificatesv1.CertificateSigningRequest{ObjectMeta: named("", "r"), Spec: certificatesv1.CertificateSigningRequestSpec{
		SignerName: signer, Request: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}),
	}}
}

func role(verb string) *rbacv1.Role {
	return &rbacv1.Role{ObjectMeta: named("default", "r"), Rules: []rbacv1.PolicyRule{
		{APIGroups: []string{""}, Resources: []string{"pods"}, Verbs: []string{verb}},
	}}
}

func deviceClaim(namespace string) *resourcev1.ResourceClaim {
	return &resourcev1.ResourceClaim{ObjectMeta: named(namespace, "c"), Spec: resourcev1.ResourceClaimSpec{Devices: resourcev1.DeviceClaim{
		Requests: []resourcev1.DeviceRequest{{Name: "r", Exactly: &resourcev1.ExactDeviceRequest{AdminAccess: new(true)}}},
	}}}
}

func TestARequestIsRefusedWithTheReason(t *testing.T) {
	class := func(name string, isDefault bool) *schedulingv1.PriorityClass {
		return &schedulingv1.PriorityClass{ObjectMeta: named("", name), Value: 1, GlobalDefault: isDefault}
	}
	in := func(namespace string) func(*corev1.Pod) { return func(p *corev1.Pod) { p.Namespace = namespace } }
	privileged := func(p *corev1.Pod) {
		p.Spec.Containers[0].SecurityContext = &corev1.SecurityContext{Privileged: new(true)}
	}
	limit := func(amount string) func(*corev1.Pod) {
		return func(p *corev1.Pod) {
			p.Spec.Containers[0].Resources = corev1.ResourceRequirements{Limits: cpu(amount), Requests: cpu(amount)}
		}
	}
	mirror := func(p *corev1.Pod) {
		p.Annotations = map[string]string{corev1.MirrorPodAnnotationKey: "x"}
		p.Spec.NodeName = "a"
		p.OwnerReferences = []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: "a", UID: "a-uid", Controller: new(true)}}
	}
	secret := func(p *corev1.Pod) {
		p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: "s"}}}}
	}
	bundle := func(signer string) *certificatesv1.ClusterTrustBundle {
		return &certificatesv1.ClusterTrustBundle{ObjectMeta: named("", "b"), Spec: certificatesv1.ClusterTrustBundleSpec{SignerName: signer}}
	}
	policy := &admissionregistrationv1.ValidatingAdmissionPolicy{ObjectMeta: named("", "p"), Spec: admissionregistrationv1.ValidatingAdmissionPolicySpec{
		ParamKind: &admissionregistrationv1.ParamKind{APIVersion: "v1", Kind: "Secret"},
	}}
	own, other := certificateRequest(t, "example.com/own", "devs"), certificateRequest(t, "other.com/x", "devs")
	masters := certificateRequest(t, certificatesv1.KubeAPIServerClientSignerName, user.SystemPrivilegedGroup)
	devs := certificateRequest(t, certificatesv1.KubeAPIServerClientSignerName, "devs")
	external := &corev1.Service{ObjectMeta: named("default", "s"), Spec: corev1.ServiceSpec{ExternalIPs: []string{"192.0.2.1"}}}
	on := func(name, node string) *corev1.Pod {
		return &corev1.Pod{ObjectMeta: named("default", name), Spec: corev1.PodSpec{NodeName: node}}
	}

	for _, row := range []struct {
		rule    string
		request request
		want    string // a part of the message; "" is allowed
	}{
		{"a pod in an ordinary namespace", request{obj: pod()}, ""},
		{"a pod in a namespace that does not exist", request{obj: pod(in("none"))}, `namespaces "none" not found`},
		{"a pod in a namespace that is being deleted", request{obj: pod(in("ending"))}, "because it is being terminated"},
		{"the deletion of kube-system", request{op: admission.Delete, old: namespace("kube-system", "", nil)}, "may not be deleted"},
		{"the deletion of a user's namespace", request{op: admission.Delete, old: namespace("mine", "", nil)}, ""},

		{"a pod with a service account that does not exist", request{obj: pod(func(p *corev1.Pod) { p.Spec.ServiceAccountName = "none" })}, `serviceaccount "none" not found`},
		{"a pod with a priority class that does not exist", request{obj: pod(func(p *corev1.Pod) { p.Spec.PriorityClassName = "none" })}, "no PriorityClass with name none"},
		{"a pod with a priority other than that of its class", request{obj: pod(func(p *corev1.Pod) { p.Spec.Priority = new(int32) })}, "must not be provided in pod spec"},
		{"a second default priority class", request{obj: class("b", true)}, "Only one default can exist"},
		{"a second priority class", request{obj: class("b", false)}, ""},
		{"the deletion of a system priority class", request{op: admission.Delete, old: class("system-node-critical", false)}, "cannot be deleted"},

		{"a container at the maximum of its LimitRange", request{obj: pod(limit("1"))}, ""},
		{"a container above the maximum of its LimitRange", request{obj: pod(limit("2"))}, "maximum cpu usage per Container is 1, but limit is 2"},
		{"a pod with a RuntimeClass that does not exist", request{obj: pod(func(p *corev1.Pod) { p.Spec.RuntimeClassName = new("none") })}, `RuntimeClass "none" not found`},
		{"a pod with an overhead but no RuntimeClass", request{obj: pod(func(p *corev1.Pod) { p.Spec.Overhead = cpu("1") })}, "Overhead set without corresponding RuntimeClass"},
		{"a privileged pod where nothing restricts it", request{obj: pod(privileged)}, ""},
		{"a privileged pod in a namespace of level baseline", request{obj: pod(in("safe"), privileged)}, `violates PodSecurity "baseline:latest"`},

		{"the deletion of a service's address", request{op: admission.Delete, old: address("web")}, "the address is in use by service default/web"},
		{"the deletion of a deleted service's address", request{op: admission.Delete, old: address("gone")}, ""},

		{"an approval with the verb on the signer's domain", request{user: "ann", op: admission.Update, obj: own, old: own, sub: "approval"}, ""},
		{"an approval without the verb on the signer", request{user: "ann", op: admission.Update, obj: other, old: other, sub: "approval"}, "not permitted to approve"},
		{"a request for a client certificate", request{obj: devs}, ""},
		{"a request for a client certificate of system:masters", request{obj: masters}, "with system:masters group is not allowed"},
		{"a trust bundle with the verb on its signer", request{user: "ann", obj: bundle("example.com/own")}, ""},
		{"a trust bundle without the verb on its signer", request{user: "ann", obj: bundle("other.com/x")}, "not permitted to attest"},

		{"a role with a permission that its author has", request{user: "ann", obj: role("get")}, ""},
		{"a role with a permission that its author lacks", request{user: "ann", obj: role("delete")}, "permissions not currently held"},
		{"a policy whose author may read its parameters", request{obj: policy}, ""},
		{"a policy whose author may not read its parameters", request{user: "ann", obj: policy}, `must have "get" permission on all objects`},
		{"admin access to devices in a namespace for it", request{obj: deviceClaim("devices")}, ""},
		{"admin access to devices in another namespace", request{obj: deviceClaim("default")}, "admin access to devices requires"},

		{"a node that deletes a pod of its own", request{user: "system:node:a", op: admission.Delete, old: on("on-a", "a")}, ""},
		{"a node that deletes a pod of another", request{user: "system:node:b", op: admission.Delete, old: on("on-a", "a")}, "can only delete pods with spec.nodeName set to itself"},
		{"a node that creates a mirror pod", request{user: "system:node:a", obj: pod(mirror)}, ""},
		{"a node that creates an ordinary pod", request{user: "system:node:a", obj: pod()}, "can only create mirror pods"},
		{"a node that reads a Secret by a mirror pod", request{user: "system:node:a", obj: pod(mirror, secret)}, "can not create pods that reference secrets"},
		{"a node that joins a gang by a mirror pod", request{user: "system:node:a", obj: pod(mirror, func(p *corev1.Pod) {
			p.Spec.SchedulingGroup = &corev1.PodSchedulingGroup{PodGroupName: new("g")}
		})}, "can not create pods that reference podgroups"},
		{"a node that gives itself a role", request{user: "system:node:a", obj: &corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: "a", Labels: map[string]string{"node-role.kubernetes.io/control-plane": ""}},
		}}, "not allowed to set the following labels"},

		{"an external IP by default", request{obj: external}, ""},
	} {
		err := newCluster().admit(t, row.request)
		if (err == nil) != (row.want == "") || err != nil && !strings.Contains(err.Error(), row.want) {
			t.Errorf("%s: got %v, want %q", row.rule, err, row.want)
		}
	}
	if err := newCluster().admit(t, request{obj: external}, "DenyServiceExternalIPs"); err == nil {
		t.Error("an external IP is allowed although the plugin against them is enabled")
	}
}

func TestAPodGetsWhatItLeavesOut(t *testing.T) {
	for _, row := range []struct {
		rule   string
		change func(*corev1.Pod)
		got    func(*corev1.Pod) any
		want   any
	}{
		{
			"the default service account", func(*corev1.Pod) {},
			func(p *corev1.Pod) any { return p.Spec.ServiceAccountName }, "default",
		},
		{
			"the token of its service account", func(*corev1.Pod) {},
			func(p *corev1.Pod) any { return p.Spec.Containers[0].VolumeMounts[0].MountPath }, "/var/run/secrets/kubernetes.io/serviceaccount",
		},
		{
			"no token where the service account wants none", func(p *corev1.Pod) { p.Spec.ServiceAccountName = "puller" },
			func(p *corev1.Pod) any { return len(p.Spec.Volumes) }, 0,
		},
		{
			"the pull secrets of its service account", func(p *corev1.Pod) { p.Spec.ServiceAccountName = "puller" },
			func(p *corev1.Pod) any { return p.Spec.ImagePullSecrets[0].Name }, "registry",
		},
		{
			"the priority of the default class", func(*corev1.Pod) {},
			func(p *corev1.Pod) any { return *p.Spec.Priority }, int32(100),
		},
		{
			"the priority of the class that it names", func(p *corev1.Pod) { p.Spec.PriorityClassName = "high" },
			func(p *corev1.Pod) any { return *p.Spec.Priority }, int32(500),
		},
		{
			"the priority of a system class that no object declares", func(p *corev1.Pod) { p.Spec.PriorityClassName = "system-node-critical" },
			func(p *corev1.Pod) any { return *p.Spec.Priority }, int32(2000001000),
		},
		{
			"the requests of its LimitRange", func(*corev1.Pod) {},
			func(p *corev1.Pod) any { return p.Spec.Containers[0].Resources.Requests.Cpu().String() }, "250m",
		},
		{
			"no requests where it has its own", func(p *corev1.Pod) { p.Spec.Containers[0].Resources.Requests = cpu("100m") },
			func(p *corev1.Pod) any { return p.Spec.Containers[0].Resources.Requests.Cpu().String() }, "100m",
		},
	} {
		p := pod(row.change)
		if err := newCluster().admit(t, request{obj: p}); err != nil {
			t.Errorf("%s: %v", row.rule, err)
			continue
		}
		if got := row.got(p); got != row.want {
			t.Errorf("%s: got %v, want %v", row.rule, got, row.want)
		}
	}
}

func TestPluginsAreChosenByTheirNamesUpstream(t *testing.T) {
	limits := []admit.EventLimit{{Type: "Server", QPS: 1, Burst: 1}}
	for _, row := range []struct {
		rule    string
		plugins admit.Plugins
		valid   bool
	}{
		{"none is named", admit.Plugins{}, true},
		{"a default one is disabled", admit.Plugins{Disabled: []string{"LimitRanger"}}, true},
		{"an optional one is enabled", admit.Plugins{Enabled: []string{"AlwaysPullImages"}}, true},
		{"one that runs outside the chain", admit.Plugins{Disabled: []string{"ResourceQuota"}}, true},
		{"one that does not exist", admit.Plugins{Enabled: []string{"PodSecurityPolicy"}}, false},
		{"one both enabled and disabled", admit.Plugins{Enabled: []string{"Priority"}, Disabled: []string{"Priority"}}, false},
		{"event limits without limits", admit.Plugins{Enabled: []string{"EventRateLimit"}}, false},
		{"event limits that are disabled", admit.Plugins{EventLimits: limits}, false},
		{"event limits", admit.Plugins{Enabled: []string{"EventRateLimit"}, EventLimits: limits}, true},
	} {
		if err := row.plugins.Check("ResourceQuota"); (err == nil) != row.valid {
			t.Errorf("%s: got %v, want it accepted: %t", row.rule, err, row.valid)
		}
	}
}
