package bootstrap

import rbacv1 "k8s.io/api/rbac/v1"

// addClustersetRoles adds the role of the importer of linked meshes, and lets who may write a namespace's
// Services export them.
func (a *Access) addClustersetRoles(role func(string, []rbacv1.Subject, ...rbacv1.PolicyRule), record rbacv1.PolicyRule) {
	const group = "multicluster.x-k8s.io"
	write := append(readVerbs(), "create", "update", "delete")
	role("system:skein-clusterset", accountSubjects("clusterset-controller"),
		newRule("", resourceNames("namespaces"), readVerbs()...),
		newRule("", resourceNames("services"), write...),
		newRule("discovery.k8s.io", resourceNames("endpointslices"), write...),
		newRule("apps", resourceNames("replicasets"), readVerbs()...),
		newRule("apps", resourceNames("deployments"), write...),
		newRule("apiextensions.k8s.io", resourceNames("customresourcedefinitions"), "create"),
		newRule(group, resourceNames("serviceexports"), readVerbs()...),
		newRule(group, resourceNames("serviceimports"), write...),
		newRule(group, resourceNames("serviceexports/status", "serviceimports/status"), "update"),
		record)
	view := &rbacv1.ClusterRole{ObjectMeta: defaultMeta("", "system:skein-clusterset-view"), Rules: []rbacv1.PolicyRule{
		newRule(group, resourceNames("serviceexports", "serviceimports"), readVerbs()...),
	}}
	edit := &rbacv1.ClusterRole{ObjectMeta: defaultMeta("", "system:skein-clusterset-edit"), Rules: []rbacv1.PolicyRule{
		newRule(group, resourceNames("serviceexports"), "create", "update", "patch", "delete", "deletecollection"),
	}}
	view.Labels[aggregateTo+"view"], edit.Labels[aggregateTo+"edit"] = "true", "true"
	a.ClusterRoles = append(a.ClusterRoles, view, edit)
}
