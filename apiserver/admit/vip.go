package admit

import (
	"context"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apiserver/pkg/admission"

	"skein.dev/skein/api/addresspool"
)

func (c Config) findVIP() netip.Addr {
	if c.VIP == nil {
		return netip.Addr{}
	}
	return c.VIP()
}

// protectVIP refuses a Service the virtual address of the API, in its spec and in its status.
func (c Config) protectVIP(_ context.Context, a admission.Attributes) error {
	svc, ok := a.GetObject().(*corev1.Service)
	if !ok {
		return nil
	}
	vip := c.findVIP()
	if !vip.IsValid() || !slices.Contains(addresspool.ExternalAddresses(svc), vip) {
		return nil
	}
	if old, ok := a.GetOldObject().(*corev1.Service); ok && slices.Contains(addresspool.ExternalAddresses(old), vip) {
		return nil // it must remain possible to delete it; no peer proxies the address
	}
	return newForbidden(a, "%s is the virtual address of the API", vip)
}
