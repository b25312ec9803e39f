package bootstrap

import (
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// monitorUser records metrics and evaluates rules on full peers.
const monitorUser = "system:skein-monitor"

func listMonitorRules() []rbacv1.PolicyRule {
	return []rbacv1.PolicyRule{
		newRule("", resourceNames("pods", "services", "nodes"), readVerbs()...), readMonitors(),
		newRule("monitoring.coreos.com", resourceNames("prometheusrules"), readVerbs()...),
	}
}

// readMonitors is for workers too. Monitors hold no credentials, only the names of Secrets.
func readMonitors() rbacv1.PolicyRule {
	return newRule("monitoring.coreos.com", resourceNames("servicemonitors", "podmonitors"), readVerbs()...)
}

// readDefinitionsOfMonitors lets a worker learn whether these kinds exist.
func readDefinitionsOfMonitors() rbacv1.PolicyRule {
	rule := newRule("apiextensions.k8s.io", resourceNames("customresourcedefinitions"), readVerbs()...)
	rule.ResourceNames = []string{"servicemonitors.monitoring.coreos.com", "podmonitors.monitoring.coreos.com"}
	return rule
}

// allowReceivers lets the monitor read the one Secret that lists the receivers of alerts.
func (a *Access) allowReceivers() {
	rule := newRule("", resourceNames("secrets"), "get")
	rule.ResourceNames = []string{"skein-alerting"}
	a.Roles = append(a.Roles, &rbacv1.Role{ObjectMeta: defaultMeta(metav1.NamespaceSystem, monitorUser), Rules: []rbacv1.PolicyRule{rule}})
	a.RoleBindings = append(a.RoleBindings, &rbacv1.RoleBinding{
		ObjectMeta: defaultMeta(metav1.NamespaceSystem, monitorUser), Subjects: userSubject(monitorUser),
		RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "Role", Name: monitorUser},
	})
}
