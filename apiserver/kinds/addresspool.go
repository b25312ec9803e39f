package kinds

import (
	"cmp"
	"net/netip"
	"strconv"
	"strings"

	"go4.org/netipx"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metav1validation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"skein.dev/skein/api/addresspool"
	meshv1 "skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/apiserver/registry"
)

// AddressPool declares the pools of addresses for Services of type LoadBalancer. That no pool has
// addresses of the cluster or of another pool is checked on admission.
func AddressPool() registry.Kind {
	k := declareClusterScoped[meshv1.AddressPool, meshv1.AddressPoolList](meshv1.SchemeGroupVersion, "addresspools")
	k.Categories = []string{"mesh"}
	k.Columns = []metav1.TableColumnDefinition{
		stringColumn("Addresses", "The pool's prefixes and ranges."), stringColumn("Auto-Assign", "Whether Services get addresses from this pool without requesting it by name."),
		stringColumn("Namespaces", "The namespaces whose Services may use this pool."), ageColumn(),
	}
	k.Row = typedRow(func(p *meshv1.AddressPool) []any {
		return []any{
			strings.Join(p.Spec.Addresses, ","), strconv.FormatBool(addresspool.Pool{AddressPool: p}.AssignsItself()),
			cmp.Or(strings.Join(p.Spec.Namespaces, ","), "<all>"), formatAge(p.CreationTimestamp),
		}
	})
	k.Default = typedDefault(func(p *meshv1.AddressPool) {
		if p.Spec.AutoAssign == nil {
			p.Spec.AutoAssign = new(true)
		}
	})
	setGenerationStrategy(&k, rules[*meshv1.AddressPool]{
		validate: func(p *meshv1.AddressPool) field.ErrorList {
			errs := apivalidation.ValidateObjectMeta(&p.ObjectMeta, false, apivalidation.NameIsDNSSubdomain, field.NewPath("metadata"))
			return append(errs, validateAddressPool(&p.Spec, field.NewPath("spec"))...)
		},
		validateUpdate: func(p, old *meshv1.AddressPool) field.ErrorList {
			errs := apivalidation.ValidateObjectMetaUpdate(&p.ObjectMeta, &old.ObjectMeta, field.NewPath("metadata"))
			return append(errs, validateAddressPool(&p.Spec, field.NewPath("spec"))...)
		},
	}, "Spec")
	return k
}

func validateAddressPool(s *meshv1.AddressPoolSpec, path *field.Path) (errs field.ErrorList) {
	if len(s.Addresses) == 0 {
		errs = append(errs, field.Required(path.Child("addresses"), "a pool must have at least one address"))
	}
	ranges := make([]netipx.IPRange, len(s.Addresses)) // those that cannot be read overlap none
	for i, text := range s.Addresses {
		at := path.Child("addresses").Index(i)
		r, err := addresspool.ParseRange(text)
		if err != nil {
			errs = append(errs, field.Invalid(at, text, err.Error()))
			continue
		}
		if !isForClients(r.From()) || !isForClients(r.To()) {
			errs = append(errs, field.Invalid(at, text, "must be unicast addresses that other machines can reach"))
		}
		for j, o := range ranges[:i] {
			if o.Overlaps(r) {
				errs = append(errs, field.Invalid(at, text, "overlaps "+s.Addresses[j]))
			}
		}
		ranges[i] = r
	}
	for i, ns := range s.Namespaces {
		for _, why := range apivalidation.ValidateNamespaceName(ns, false) {
			errs = append(errs, field.Invalid(path.Child("namespaces").Index(i), ns, why))
		}
	}
	return append(errs, metav1validation.ValidateLabels(s.NodeSelector, path.Child("nodeSelector"))...)
}

func isForClients(a netip.Addr) bool { return a.IsGlobalUnicast() && !a.Is4In6() }
