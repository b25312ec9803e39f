package route_test

import (
	"fmt"
	"strings"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"

	"skein.dev/skein/ingress/route"
)

func TestOneObjectHasOnlySoMuchOfRegularExpressions(t *testing.T) {
	t.Parallel()
	if _, err := new(route.Patterns).Compile("(?:" + strings.Repeat("a", 3000) + "){1000}"); err == nil {
		t.Error("an expression of three million instructions was compiled")
	}
	var p route.Patterns
	compiled := 0
	for i := range 10_000 {
		if _, err := p.Compile(fmt.Sprintf("/api/v%d/[a-z0-9-]{1,63}(/|$)(.*)", i)); err == nil {
			compiled++
		}
	}
	if compiled < 100 || compiled > 1000 {
		t.Errorf("%d ordinary expressions were compiled", compiled)
	}
}

func TestAnIngressCannotMultiplyItsOwnSize(t *testing.T) {
	t.Parallel()
	i := newIngress("large", "a.example", path{specific, "/(.*)", "web"})
	i.Annotations["nginx.ingress.kubernetes.io/rewrite-target"] = strings.Repeat("$1", 1000)
	for n := range 200 {
		i.Spec.TLS = append(i.Spec.TLS, networkingv1.IngressTLS{SecretName: fmt.Sprint(n)})
	}
	if len(route.ListClosed(i)) != 1 {
		t.Error("a path would be repeated a thousand times")
	}
	if n := len(route.NewTable([]*networkingv1.Ingress{i}).ListCertificates("a.example")); n > 32 {
		t.Errorf("each host has a list of %d Secrets", n)
	}
}
