package bootstrap

import rbacv1 "k8s.io/api/rbac/v1"

// addAutoscalerRoles adds the roles of the autoscalers that upstream has as add-ons.
func addAutoscalerRoles(role func(string, []rbacv1.Subject, ...rbacv1.PolicyRule), record rbacv1.PolicyRule) {
	role("system:skein-vertical-autoscaler", accountSubjects("vertical-pod-autoscaler"),
		newRule("autoscaling.k8s.io", resourceNames("verticalpodautoscalers"), readVerbs()...),
		newRule("autoscaling.k8s.io", resourceNames("verticalpodautoscalers/status"), "patch"),
		newRule("autoscaling.k8s.io", resourceNames("verticalpodautoscalercheckpoints"), "list", "create", "patch", "delete"),
		newRule("metrics.k8s.io", resourceNames("pods"), "list"),
		newRule("", resourceNames("limitranges"), "list"),
		newRule("", resourceNames("pods/resize"), "patch"),
		newRule("", resourceNames("pods/eviction"), "create"),
		newRule(rbacv1.GroupName, resourceNames("clusterrolebindings"), "list"), // is upstream's installed?
		record)
	role("system:skein-cluster-autoscaler", accountSubjects("cluster-autoscaler-controller"), // tokens and removals are the daemon's
		newRule("mesh.skein.dev", resourceNames("nodegroups/status"), "update"),
		newRule("", resourceNames("nodes"), "update"),
		newRule("snapshot.storage.k8s.io", resourceNames("volumesnapshotcontents"), "list"),
		newRule("", resourceNames("pods/eviction"), "create"),
		record)
}
