package daemon

import (
	"context"
	"net/http"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/dashboard"
)

// serveBrowsers puts the dashboard before the API. Without it browsers are guarded all the same:
// behind a virtual address other peers serve it from the same origin.
func (p *peer) serveBrowsers(api http.Handler) http.Handler {
	if p.Dashboard {
		return dashboard.Wrap(api)
	}
	return dashboard.Guard(api)
}

// listRoleBindings reads all RoleBindings from the replica; it needs no quorum.
func (p *peer) listRoleBindings(ctx context.Context) ([]rbacv1.RoleBinding, error) {
	list, err := p.client.RbacV1().RoleBindings(metav1.NamespaceAll).List(ctx, metav1.ListOptions{ResourceVersion: "0"})
	if err != nil {
		return nil, err
	}
	return list.Items, nil
}
