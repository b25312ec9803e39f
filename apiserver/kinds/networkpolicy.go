package kinds

import (
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilvalidation "k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"skein.dev/skein/apiserver/defaulting"
	"skein.dev/skein/apiserver/registry"
	"skein.dev/skein/apiserver/validation"
)

// NetworkPolicy declares the allowed traffic of pods.
func NetworkPolicy() registry.Kind {
	k := declareNamespaced[networkingv1.NetworkPolicy, networkingv1.NetworkPolicyList](networkingv1.SchemeGroupVersion, "networkpolicies", "netpol")
	k.Columns = []metav1.TableColumnDefinition{stringColumn("Pod-Selector", fieldDoc(networkingv1.NetworkPolicySpec{}, "podSelector")), ageColumn()}
	k.Row = typedRow(func(n *networkingv1.NetworkPolicy) []any {
		return []any{metav1.FormatLabelSelector(&n.Spec.PodSelector), formatAge(n.CreationTimestamp)}
	})
	k.Default = typedDefault(defaulting.NetworkPolicy)
	setGenerationStrategy(&k, rules[*networkingv1.NetworkPolicy]{
		validate: validation.NetworkPolicy, validateUpdate: validation.NetworkPolicyUpdate,
		warn: func(n, _ *networkingv1.NetworkPolicy) []string { return warnCIDRs(n) },
	}, "Spec")
	return k
}

// warnCIDRs warns of CIDRs with bits beyond their mask and other
// non-canonical forms.
func warnCIDRs(n *networkingv1.NetworkPolicy) (warnings []string) {
	blocks := func(path *field.Path, peers []networkingv1.NetworkPolicyPeer) {
		for i := range peers {
			b, at := peers[i].IPBlock, path.Index(i).Child("ipBlock")
			if b == nil {
				continue
			}
			warnings = append(warnings, utilvalidation.GetWarningsForCIDR(at.Child("cidr"), b.CIDR)...)
			for j, except := range b.Except {
				warnings = append(warnings, utilvalidation.GetWarningsForCIDR(at.Child("except").Index(j), except)...)
			}
		}
	}
	for i := range n.Spec.Ingress {
		blocks(field.NewPath("spec", "ingress").Index(i).Child("from"), n.Spec.Ingress[i].From)
	}
	for i := range n.Spec.Egress {
		blocks(field.NewPath("spec", "egress").Index(i).Child("to"), n.Spec.Egress[i].To)
	}
	return warnings
}
