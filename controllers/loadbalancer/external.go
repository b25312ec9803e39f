package loadbalancer

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/api/member"
	"skein.dev/skein/controllers/run"
	"skein.dev/skein/internal/portgrant"
)

// externalIndex has under "" the Services that may ask for a machine's ports of HTTP by their externalIPs, or did.
const externalIndex = "external-http-ports"

func indexExternal(obj any) []string {
	if svc, ok := obj.(*corev1.Service); ok && (len(svc.Spec.ExternalIPs) > 0 && len(ingressclass.ListPorts(svc)) > 0 || portgrant.ReadExternal(svc).Decided) {
		return []string{""}
	}
	return nil
}

// NewExternal returns the controller that decides between externalIPs and Ingresses who has the machines' ports
// 80 and 443. Unlike that of [New] it also runs beside a cloud's load balancers.
func NewExternal(kit component.Kit, members member.View) (run.Controller, error) {
	services, ingresses, classes := kit.Informers.Core().V1().Services(), kit.Informers.Networking().V1().Ingresses(), kit.Informers.Networking().V1().IngressClasses()
	if err := run.IndexBy(services.Informer(), externalIndex, indexExternal); err != nil {
		return run.Controller{}, err
	}
	c := &Controller{kit: kit, services: services.Lister(), members: members, ingresses: ingresses.Lister(), classes: classes.Lister()}
	ownKey := func(obj any) []run.Key {
		if svc, ok := obj.(*corev1.Service); ok && indexExternal(svc) != nil {
			return []run.Key{{Namespace: svc.Namespace, Name: svc.Name}}
		}
		return nil
	}
	listKeys := func() (keys []run.Key) {
		for _, obj := range run.ByIndex(services.Informer(), externalIndex, "") {
			keys = append(keys, ownKey(obj)...)
		}
		return keys
	}
	return run.Controller{
		Name: "external-ip-controller",
		Reads: []run.Source{
			{Informer: services.Informer(), Keys: ownKey},
			{Informer: ingresses.Informer(), Keys: func(any) []run.Key { return listKeys() }, Changed: changesClass},
			{Informer: classes.Informer(), Keys: func(any) []run.Key { return listKeys() }},
		},
		Feed:      run.EnqueueOnChange(members.Changed, listKeys),
		Writes:    []string{"services/status"},
		Recorder:  kit.Recorder,
		Reconcile: c.reconcileExternal,
	}, nil
}

// chooseExternalGrant returns the machines' ports of HTTP that a Service gets by its externalIPs. It keeps those
// that it has, also while their machine is away, and gets further ones only while there is no Ingress.
func chooseExternalGrant(svc *corev1.Service, machines []member.Peer, hasIngresses bool) (out portgrant.External) {
	held, isMachine := portgrant.ReadExternal(svc).Ports, map[netip.Addr]bool{}
	for _, m := range machines {
		for _, a := range m.Addresses {
			isMachine[a] = true
		}
	}
	ports := ingressclass.ListPorts(svc)
	for _, text := range svc.Spec.ExternalIPs {
		a, _ := netip.ParseAddr(text) // what is no address is no machine's
		a = a.Unmap()
		for _, number := range ports {
			port := netip.AddrPortFrom(a, uint16(number))
			if slices.Contains(held, port) || isMachine[a] && !hasIngresses {
				out.Ports = append(out.Ports, port)
			}
			out.Decided = out.Decided || isMachine[a] || len(out.Ports) > 0
		}
	}
	slices.SortFunc(out.Ports, netip.AddrPort.Compare)
	out.Ports = slices.Compact(out.Ports)
	return out
}

func (c *Controller) reconcileExternal(ctx context.Context, key run.Key) (time.Duration, error) {
	svc, err := c.services.Services(key.Namespace).Get(key.Name)
	if apierrors.IsNotFound(err) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read service: %w", err)
	}
	have, want := portgrant.ReadExternal(svc), chooseExternalGrant(svc, c.members.Peers(), len(c.listIngresses()) > 0)
	if have.Decided == want.Decided && slices.Equal(have.Ports, want.Ports) {
		return 0, nil
	}
	return 0, c.patchStatus(ctx, svc, map[string]any{"conditions": []any{want.Patch(time.Now())}})
}
