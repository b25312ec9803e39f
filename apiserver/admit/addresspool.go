package admit

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"go4.org/netipx"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/apiserver/pkg/admission"

	"skein.dev/skein/api/addresspool"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
)

// foreignRange has addresses that no pool may have.
type foreignRange struct {
	netipx.IPRange

	whose string
}

// checkAddressPool refuses a pool with addresses that are somebody's already. A pool whose
// addresses do not change is not looked at: a machine that came later must not keep anybody from
// changing or deleting the rest.
func (c Config) checkAddressPool(_ context.Context, a admission.Attributes) error {
	pool, ok := a.GetObject().(*v1alpha1.AddressPool)
	if !ok {
		return nil
	}
	if old, ok := a.GetOldObject().(*v1alpha1.AddressPool); ok && slices.Equal(old.Spec.Addresses, pool.Spec.Addresses) {
		return nil
	}
	taken := c.listForeignRanges(pool.Name)
	var errs field.ErrorList
	for i, text := range pool.Spec.Addresses {
		r, err := addresspool.ParseRange(text)
		if err != nil {
			continue // validation says so
		}
		if j := slices.IndexFunc(taken, func(o foreignRange) bool { return o.Overlaps(r) }); j >= 0 {
			errs = append(errs, field.Invalid(field.NewPath("spec", "addresses").Index(i), text, "overlaps "+taken[j].whose))
		}
	}
	if len(errs) == 0 {
		return nil
	}
	return apierrors.NewInvalid(a.GetKind().GroupKind(), pool.Name, errs)
}

func (c Config) listForeignRanges(pool string) (out []foreignRange) {
	prefix := func(p netip.Prefix, what string) {
		out = append(out, foreignRange{netipx.RangeOfPrefix(p), fmt.Sprintf("%s, %s", p, what)})
	}
	machine := func(text, name string) {
		if a, err := netip.ParseAddr(text); err == nil {
			out = append(out, foreignRange{netipx.IPRangeFrom(a, a), fmt.Sprintf("%s, the address of machine %s", a, name)})
		}
	}
	if vip := c.findVIP(); vip.IsValid() {
		out = append(out, foreignRange{netipx.IPRangeFrom(vip, vip), vip.String() + ", the virtual address of the API"})
	}
	for _, p := range c.PodCIDRs {
		prefix(p, "the pod CIDR")
	}
	for obj := range c.Reader.Each(networkingv1.GroupName+"/servicecidrs", "") {
		if r, ok := obj.(*networkingv1.ServiceCIDR); ok {
			for _, text := range r.Spec.CIDRs {
				if p, err := netip.ParsePrefix(text); err == nil {
					prefix(p, "a service CIDR")
				}
			}
		}
	}
	group := v1alpha1.SchemeGroupVersion.Group
	for obj := range c.Reader.Each(group+"/peers", "") {
		if p, ok := obj.(*v1alpha1.Peer); ok {
			for _, text := range p.Spec.Addresses {
				machine(text, p.Name)
			}
		}
	}
	for obj := range c.Reader.Each("/nodes", "") {
		if n, ok := obj.(*corev1.Node); ok && !metav1.HasLabel(n.ObjectMeta, member.WorkerLabel) { // a worker writes what it likes
			for _, a := range n.Status.Addresses {
				machine(a.Address, n.Name)
			}
		}
	}
	for obj := range c.Reader.Each(group+"/addresspools", "") {
		if p, ok := obj.(*v1alpha1.AddressPool); ok && p.Name != pool {
			for _, text := range p.Spec.Addresses {
				if r, err := addresspool.ParseRange(text); err == nil {
					out = append(out, foreignRange{r, text + " of the pool " + p.Name})
				}
			}
		}
	}
	return out
}
