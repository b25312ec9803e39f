package bootstrap

import (
	rbacv1 "k8s.io/api/rbac/v1"
	schedulingv1beta1 "k8s.io/api/scheduling/v1beta1"
	"k8s.io/apiserver/pkg/authentication/user"
)

// addPodGroupRoles adds the rights that upstream's roles have only with the feature gates of
// pod groups.
func (a *Access) addPodGroupRoles(role func(string, []rbacv1.Subject, ...rbacv1.PolicyRule), record rbacv1.PolicyRule) {
	const group = schedulingv1beta1.GroupName
	both := resourceNames("podgroups", "workloads")
	role("system:skein-gang-scheduler", userSubject(user.KubeScheduler),
		newRule(group, resourceNames("podgroups"), readVerbs()...),
		newRule(group, resourceNames("podgroups/status"), "patch", "update"))
	role("system:skein-job-groups", accountSubjects("job-controller"), newRule(group, both, append(readVerbs(), "create", "update")...))
	role("system:controller:podgroup-protection-controller", accountSubjects("podgroup-protection-controller"),
		newRule(group, resourceNames("podgroups"), append(readVerbs(), "update")...),
		newRule("", resourceNames("pods"), readVerbs()...),
		record)
	aggregate := func(to string, rule rbacv1.PolicyRule) {
		r := &rbacv1.ClusterRole{ObjectMeta: defaultMeta("", "system:skein-pod-groups-"+to), Rules: []rbacv1.PolicyRule{rule}}
		r.Labels[aggregateTo+to] = "true"
		a.ClusterRoles = append(a.ClusterRoles, r)
	}
	aggregate("view", newRule(group, resourceNames("podgroups", "podgroups/status", "workloads"), readVerbs()...))
	aggregate("edit", newRule(group, both, "create", "delete", "deletecollection", "patch", "update"))
}
