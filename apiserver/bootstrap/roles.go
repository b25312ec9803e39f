// Package bootstrap declares the first objects of a cluster: namespaces, roles
// and bindings.
//
// Its invariant: it is data. Each start restores missing rules and subjects,
// unless the role opts out by its annotation. Additions of users stay.
package bootstrap

import (
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/api/peerid"
	"skein.dev/skein/api/status"
)

// Namespaces returns the namespaces of a new cluster.
func Namespaces() []*corev1.Namespace {
	var out []*corev1.Namespace
	for _, name := range []string{metav1.NamespaceSystem, metav1.NamespaceDefault, metav1.NamespacePublic, corev1.NamespaceNodeLease} {
		out = append(out, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}})
	}
	return out
}

const (
	labelBootstrapping = "kubernetes.io/bootstrapping"
	aggregateTo        = "rbac.authorization.k8s.io/aggregate-to-"
)

func defaultMeta(namespace, name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{
		Namespace: namespace, Name: name, Labels: map[string]string{labelBootstrapping: "rbac-defaults"},
		Annotations: map[string]string{rbacv1.AutoUpdateAnnotationKey: "true"},
	}
}

// AuthConfig is the ConfigMap in kube-system from which extension API servers
// learn how to authenticate requests.
const AuthConfig = "extension-apiserver-authentication"

// Access holds the RBAC objects of a new cluster.
type Access struct {
	ClusterRoles        []*rbacv1.ClusterRole
	ClusterRoleBindings []*rbacv1.ClusterRoleBinding
	Roles               []*rbacv1.Role
	RoleBindings        []*rbacv1.RoleBinding
}

// First returns upstream's roles and bindings, preceded by those of Skein's own
// components.
func First() (Access, error) {
	a := componentAccess()
	theirs, err := Upstream()
	if err != nil {
		return Access{}, err
	}
	a.ClusterRoles = append(a.ClusterRoles, theirs.ClusterRoles...)
	a.ClusterRoleBindings = append(a.ClusterRoleBindings, theirs.ClusterRoleBindings...)
	a.Roles, a.RoleBindings = append(a.Roles, theirs.Roles...), append(a.RoleBindings, theirs.RoleBindings...)
	return a, nil
}

// newRule allows verbs on resources of one group.
func newRule(group string, resources []string, verbs ...string) rbacv1.PolicyRule {
	return rbacv1.PolicyRule{APIGroups: []string{group}, Resources: resources, Verbs: verbs}
}

func resourceNames(names ...string) []string { return names }

func readVerbs() []string { return []string{"get", "list", "watch"} }

func userSubject(who string) []rbacv1.Subject {
	return []rbacv1.Subject{{APIGroup: rbacv1.GroupName, Kind: rbacv1.UserKind, Name: who}}
}

// accountSubjects returns service accounts of kube-system, which controllers
// use.
func accountSubjects(names ...string) (all []rbacv1.Subject) {
	for _, n := range names {
		all = append(all, rbacv1.Subject{Kind: rbacv1.ServiceAccountKind, Namespace: metav1.NamespaceSystem, Name: n})
	}
	return all
}

// addRolesOfAllUsers opens the paths that show a user no more than his other rights do.
func addRolesOfAllUsers(role func(string, []rbacv1.Subject, ...rbacv1.PolicyRule)) {
	all := []rbacv1.Subject{{APIGroup: rbacv1.GroupName, Kind: rbacv1.GroupKind, Name: "system:authenticated"}}
	role("system:skein-past-revision", all, rbacv1.PolicyRule{NonResourceURLs: []string{"/mesh/v1/past-revision"}, Verbs: []string{"get"}})
	role("system:skein-log-search", all,
		rbacv1.PolicyRule{NonResourceURLs: []string{logsearch.Path}, Verbs: []string{"get"}},
		rbacv1.PolicyRule{NonResourceURLs: []string{"/loki/api/v1/*"}, Verbs: []string{"get", "post"}})
	role("system:skein-own-namespaces", all, rbacv1.PolicyRule{NonResourceURLs: []string{"/mesh/v1/own-namespaces"}, Verbs: []string{"get"}})
}

func componentAccess() (a Access) {
	role := a.addBoundRole
	record := newRule("", resourceNames("events"), "create", "patch", "update")
	record.APIGroups = append(record.APIGroups, "events.k8s.io")
	// The loop of all controllers records events for objects that it gives up.
	// Upstream gives these controllers no permission for events.
	role("system:skein-recorder", accountSubjects("clusterrole-aggregation-controller", "namespace-controller", "pod-garbage-collector", "podcertificaterequestcleaner", "legacy-service-account-token-cleaner"), record)
	role("system:skein-dns", userSubject("system:skein-dns"),
		newRule("", resourceNames("services", "pods", "nodes", "configmaps"), readVerbs()...), // the config maps are coredns and coredns-custom in kube-system
		newRule("discovery.k8s.io", resourceNames("endpointslices"), readVerbs()...),
		record)
	role("system:skein-ingress", userSubject("system:skein-ingress"),
		newRule("", resourceNames("services", "nodes", "secrets", "configmaps", "namespaces", "pods"), readVerbs()...), // certificates are in Secrets
		newRule("", resourceNames("services"), "create", "patch", "delete"),                                            // one for each Gateway, whose endpoints are the peers
		newRule("discovery.k8s.io", resourceNames("endpointslices"), append(readVerbs(), "create", "update", "delete")...),
		newRule("networking.k8s.io", resourceNames("ingresses/status"), "update"),
		newRule("gateway.networking.k8s.io", resourceNames("*"), readVerbs()...),
		newRule("gateway.networking.k8s.io", resourceNames("*/status"), "update"),
		newRule("gateway.networking.k8s.io", resourceNames("gatewayclasses"), "create"),
		newRule("networking.k8s.io", resourceNames("ingresses", "ingressclasses", "networkpolicies"), readVerbs()...),
		record)
	role("system:skein-ingress-status", accountSubjects("ingress-status-controller"),
		newRule("", resourceNames("nodes", "services", "pods"), readVerbs()...),
		newRule("discovery.k8s.io", resourceNames("endpointslices"), readVerbs()...), // in which peers confirm that they have the rules
		newRule("networking.k8s.io", resourceNames("ingresses", "ingressclasses"), readVerbs()...),
		newRule("networking.k8s.io", resourceNames("ingresses/status"), "patch"),
		record)
	// Upstream's goes by its cloud, which asks the nodes themselves where a service has pods.
	role("system:skein-load-balancers", accountSubjects("service-controller"),
		newRule("discovery.k8s.io", resourceNames("endpointslices"), readVerbs()...),
		newRule("networking.k8s.io", resourceNames("ingresses", "ingressclasses"), readVerbs()...),
		newRule("mesh.skein.dev", resourceNames("addresspools"), readVerbs()...))
	addAutoscalerRoles(role, record)
	a.addPodGroupRoles(role, record)
	a.addClustersetRoles(role, record)
	role("system:skein-announcer", userSubject("system:skein-announcer"),
		newRule("", resourceNames("services", "nodes"), readVerbs()...),
		newRule("discovery.k8s.io", resourceNames("endpointslices"), readVerbs()...),
		newRule("mesh.skein.dev", resourceNames("addresspools"), readVerbs()...),
		record)
	role("system:skein-policy-selectors", accountSubjects("networkpolicy-selector-controller"),
		newRule("", resourceNames("pods", "namespaces"), readVerbs()...),
		newRule("networking.k8s.io", resourceNames("networkpolicies"), append(readVerbs(), "patch")...),
		record)
	role("system:skein-policies", userSubject("system:skein-policies"),
		newRule("", resourceNames("pods", "namespaces"), readVerbs()...),
		newRule("networking.k8s.io", resourceNames("networkpolicies"), readVerbs()...),
		record)
	role(monitorUser, userSubject(monitorUser), append(listMonitorRules(), record)...)
	a.allowReceivers()
	role("system:skein-logs", userSubject("system:skein-logs"), newRule("", resourceNames("pods", "namespaces", "events"), readVerbs()...))
	addRolesOfAllUsers(role)
	workers := []rbacv1.Subject{{APIGroup: rbacv1.GroupName, Kind: rbacv1.GroupKind, Name: peerid.WorkersGroup}}
	role("system:skein-worker", workers, // what its components need beyond a node's own rights
		newRule("", resourceNames("nodes", "namespaces"), readVerbs()...),
		newRule("discovery.k8s.io", resourceNames("endpointslices"), readVerbs()...),
		newRule("networking.k8s.io", resourceNames("servicecidrs", "networkpolicies"), readVerbs()...),
		readMonitors(), readDefinitionsOfMonitors(),
		rbacv1.PolicyRule{NonResourceURLs: []string{status.Path}, Verbs: []string{"get"}})
	names := newRule("", resourceNames("configmaps"), readVerbs()...)
	names.ResourceNames = []string{"coredns", "coredns-custom"} // users' own names and resolvers
	a.Roles = append(a.Roles, &rbacv1.Role{ObjectMeta: defaultMeta(metav1.NamespaceSystem, "system:skein-worker"), Rules: []rbacv1.PolicyRule{names}})
	a.RoleBindings = append(a.RoleBindings, &rbacv1.RoleBinding{
		ObjectMeta: defaultMeta(metav1.NamespaceSystem, "system:skein-worker"), Subjects: workers,
		RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "Role", Name: "system:skein-worker"},
	})
	// Who may read pods may see what they use, as with metrics-server.
	reader := &rbacv1.ClusterRole{ObjectMeta: defaultMeta("", "system:aggregated-metrics-reader"), Rules: []rbacv1.PolicyRule{
		newRule("metrics.k8s.io", resourceNames("pods", "nodes"), readVerbs()...),
	}}
	for _, to := range []string{"view", "edit", "admin"} {
		reader.Labels[aggregateTo+to] = "true"
	}
	a.ClusterRoles = append(a.ClusterRoles, reader)
	// Each node's provisioner of volumes on its own disk.
	role("system:skein-volumes", userSubject("system:skein-volumes"),
		newRule("", resourceNames("persistentvolumes"), append(readVerbs(), "create", "update", "delete")...),
		newRule("", resourceNames("persistentvolumeclaims"), append(readVerbs(), "patch")...),
		newRule("", resourceNames("persistentvolumeclaims/status"), "patch"),
		newRule("", resourceNames("nodes"), readVerbs()...),
		newRule("storage.k8s.io", resourceNames("storageclasses", "csidrivers"), append(readVerbs(), "create")...),
		newRule("storage.k8s.io", resourceNames("csistoragecapacities"), "get", "list", "create", "update", "delete"),
		newRule("snapshot.storage.k8s.io", resourceNames("volumesnapshots", "volumesnapshotclasses"), "get"),
		newRule("snapshot.storage.k8s.io", resourceNames("volumesnapshotcontents"), append(readVerbs(), "update")...),
		newRule("snapshot.storage.k8s.io", resourceNames("volumesnapshotcontents/status"), "update"),
		record)
	return a
}

// addBoundRole adds a ClusterRole and its binding.
func (a *Access) addBoundRole(name string, who []rbacv1.Subject, rules ...rbacv1.PolicyRule) {
	a.ClusterRoles = append(a.ClusterRoles, &rbacv1.ClusterRole{ObjectMeta: defaultMeta("", name), Rules: rules})
	a.ClusterRoleBindings = append(a.ClusterRoleBindings, &rbacv1.ClusterRoleBinding{
		ObjectMeta: defaultMeta("", name), Subjects: who,
		RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: name},
	})
}
