package admit

import (
	"context"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/admission"

	"skein.dev/skein/apiserver/bootstrap"
)

// localDriver is the CSIDriver of the volumes on the machines' own disks. Its UID is in each of them.
const localDriver = "local.skein.dev"

// protectSystemObjects refuses to delete what the cluster's components need, and what would come
// back only with the next start of a peer. Upstream lets a prune take these.
func protectSystemObjects(_ context.Context, a admission.Attributes) error {
	switch old := a.GetOldObject().(type) {
	case *corev1.Namespace:
		if old.Name == corev1.NamespaceNodeLease {
			return newForbidden(a, "this namespace may not be deleted")
		}
	case *storagev1.CSIDriver:
		if old.Name == localDriver {
			return newForbidden(a, "local volumes need %s; to stop provisioning them, delete their StorageClass", old.Name)
		}
	case *rbacv1.ClusterRole:
		return protectRBAC(a, old, func(first bootstrap.Access) bool { return containsNamesake(first.ClusterRoles, old) })
	case *rbacv1.ClusterRoleBinding:
		return protectRBAC(a, old, func(first bootstrap.Access) bool { return containsNamesake(first.ClusterRoleBindings, old) })
	case *rbacv1.Role:
		return protectRBAC(a, old, func(first bootstrap.Access) bool { return containsNamesake(first.Roles, old) })
	case *rbacv1.RoleBinding:
		return protectRBAC(a, old, func(first bootstrap.Access) bool { return containsNamesake(first.RoleBindings, old) })
	}
	return nil
}

// protectRBAC refuses to delete a built-in role or binding of the system or of administrators, unless
// somebody has taken it over. Add-ons copy the labels of these, so isBuiltIn goes by the name.
func protectRBAC(a admission.Attributes, old metav1.Object, isBuiltIn func(bootstrap.Access) bool) error {
	needed := strings.HasPrefix(old.GetName(), "system:") || old.GetName() == "cluster-admin"
	if !needed || isAPIServer(a) || old.GetAnnotations()[rbacv1.AutoUpdateAnnotationKey] == "false" {
		return nil
	}
	first, err := bootstrap.First()
	if err != nil || !isBuiltIn(first) {
		return err
	}
	return newForbidden(a, "the cluster needs %s; to delete it anyway, annotate it with %s=false first", old.GetName(), rbacv1.AutoUpdateAnnotationKey)
}

func containsNamesake[T metav1.Object](all []T, obj T) bool {
	return slices.ContainsFunc(all, func(one T) bool {
		return one.GetName() == obj.GetName() && one.GetNamespace() == obj.GetNamespace()
	})
}
