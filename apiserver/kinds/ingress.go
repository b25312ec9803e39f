package kinds

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilvalidation "k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"skein.dev/skein/apiserver/defaulting"
	"skein.dev/skein/apiserver/registry"
	"skein.dev/skein/apiserver/validation"
)

const ingressClassKey = "kubernetes.io/ingress.class"

// Ingress declares HTTP routes into the cluster.
func Ingress() registry.Kind {
	k := declareNamespaced[networkingv1.Ingress, networkingv1.IngressList](networkingv1.SchemeGroupVersion, "ingresses", "ing")
	k.Columns = []metav1.TableColumnDefinition{
		stringColumn("Class", "The name of the IngressClass resource that should be used for additional configuration"),
		stringColumn("Hosts", "Hosts that incoming requests are matched against before the ingress rule"),
		stringColumn("Address", "Address is a list containing ingress points for the load-balancer"),
		stringColumn("Ports", "Ports of TLS configurations that open"), ageColumn(),
	}
	k.Row = typedRow(ingressRow)
	setStatusStrategies(&k, true, rules[*networkingv1.Ingress]{
		validate: validation.Ingress, validateUpdate: validation.IngressUpdate,
		warn: func(i, old *networkingv1.Ingress) []string {
			if old != nil {
				return nil
			}
			if _, ok := i.Annotations[ingressClassKey]; ok && i.Spec.IngressClassName == nil {
				return []string{fmt.Sprintf("annotation %q is deprecated, please use 'spec.ingressClassName' instead", ingressClassKey)}
			}
			return nil
		},
	}, rules[*networkingv1.Ingress]{
		validateUpdate: validation.IngressStatusUpdate,
		warn: func(i, _ *networkingv1.Ingress) (warnings []string) {
			for n, in := range i.Status.LoadBalancer.Ingress {
				if in.IP != "" {
					warnings = append(warnings, utilvalidation.GetWarningsForIP(field.NewPath("status", "loadBalancer", "ingress").Index(n), in.IP)...)
				}
			}
			return warnings
		},
	})
	return k
}

func ingressRow(i *networkingv1.Ingress) []any {
	var hosts, addresses []string
	more := false
	for _, r := range i.Spec.Rules {
		more = more || len(hosts) == maxListed
		if r.Host != "" && !more {
			hosts = append(hosts, r.Host)
		}
	}
	text := cmp.Or(strings.Join(hosts, ","), "*")
	if more {
		text += fmt.Sprintf(" + %d more...", len(i.Spec.Rules)-maxListed)
	}
	for _, in := range i.Status.LoadBalancer.Ingress {
		if at := cmp.Or(in.IP, in.Hostname); at != "" {
			addresses = append(addresses, at)
		}
	}
	slices.Sort(addresses)
	ports := "80"
	if len(i.Spec.TLS) > 0 {
		ports = "80, 443"
	}
	return []any{
		ptr.Deref(i.Spec.IngressClassName, none), text, strings.Join(slices.Compact(addresses), ","), ports, formatAge(i.CreationTimestamp),
	}
}

// IngressClass declares ingress controllers.
func IngressClass() registry.Kind {
	k := declareClusterScoped[networkingv1.IngressClass, networkingv1.IngressClassList](networkingv1.SchemeGroupVersion, "ingressclasses")
	k.Columns = []metav1.TableColumnDefinition{
		stringColumn("Controller", "Controller that is responsible for handling this class"),
		stringColumn("Parameters", "A reference to a resource with additional parameters"), ageColumn(),
	}
	k.Row = typedRow(func(c *networkingv1.IngressClass) []any {
		parameters := none
		if ref := c.Spec.Parameters; ref != nil {
			parameters = ref.Kind
			if ref.APIGroup != nil {
				parameters += "." + *ref.APIGroup
			}
			parameters += "/" + ref.Name
		}
		return []any{c.Spec.Controller, parameters, formatAge(c.CreationTimestamp)}
	})
	k.Marked = annotatedNames(networkingv1.AnnotationIsDefaultIngressClass)
	k.Default = typedDefault(defaulting.IngressClass)
	setGenerationStrategy(&k, rules[*networkingv1.IngressClass]{
		validate: validation.IngressClass, validateUpdate: validation.IngressClassUpdate,
	}, "Spec")
	return k
}
