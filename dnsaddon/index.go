package dnsaddon

import (
	"maps"
	"net/netip"
	"sync"
)

// serviceRecords has the names and addresses of one service. It is immutable.
type serviceRecords struct {
	namespace, name string // lower case

	addrs    []netip.Addr // of the service's own name
	outside  []netip.Addr // its load balancer's, and its externalIPs
	external string       // ExternalName's target, fully qualified; else empty
	headless bool
	hosts    map[string][]netip.Addr // addresses of the endpoints by their names below the service
	ports    []port
}

// port is an SRV record.
type port struct {
	service, proto string // "_http", "_tcp"; service is empty for an unnamed port
	number         uint16
	host           string // name below the service; empty: the service itself
}

// syncMap is a [sync.Map] with types: it is read without a lock, and a write copies nothing.
type syncMap[K comparable, V any] struct{ all sync.Map }

func (m *syncMap[K, V]) getValue(k K) (V, bool) {
	found, _ := m.all.Load(k)
	v, ok := found.(V)
	return v, ok
}

func (m *syncMap[K, V]) setValue(k K, v V) { m.all.Store(k, v) }

func (m *syncMap[K, V]) removeKey(k K) { m.all.Delete(k) }

// index has the names of the cluster. Any goroutine may read it without locks;
// one writes it.
type index struct {
	services   syncMap[string, *serviceRecords]    // "name.namespace"
	namespaces syncMap[string, int]                // number of services by namespace
	reverse    syncMap[netip.Addr, namesByService] // names by address, for PTR records
	pods       syncMap[netip.Addr, podOwner]       // by their addresses
}

// namesByService has the reverse names of an address by the key of the service
// that gives them: an address may be given to a new service before the old one
// is removed.
type namesByService map[string]string

// podOwner is the pod that has an address.
type podOwner struct {
	pod       string // "namespace/name"
	namespace string
}

func (x *index) getService(name, namespace string) *serviceRecords {
	e, _ := x.services.getValue(name + "." + namespace)
	return e
}

func (x *index) hasNamespace(name string) bool {
	n, _ := x.namespaces.getValue(name)
	return n > 0
}

// setService replaces the records of the service with the key "name.namespace";
// nil removes them.
func (x *index) setService(key string, namespace string, e *serviceRecords) {
	old, existed := x.services.getValue(key)
	before, after := reverseNames(old), reverseNames(e)
	for a := range before {
		if _, still := after[a]; !still {
			x.setReverseName(a, key, "")
		}
	}
	for a, name := range after {
		if before[a] != name {
			x.setReverseName(a, key, name)
		}
	}
	count, _ := x.namespaces.getValue(namespace)
	switch {
	case e != nil:
		x.services.setValue(key, e)
		if !existed {
			x.namespaces.setValue(namespace, count+1)
		}
	case existed:
		x.services.removeKey(key)
		if count <= 1 {
			x.namespaces.removeKey(namespace)
		} else {
			x.namespaces.setValue(namespace, count-1)
		}
	}
}

// reverseNames returns the reverse names that a service gives: to its own
// addresses and to its endpoints. They are without the zone.
func reverseNames(e *serviceRecords) map[netip.Addr]string {
	out := map[netip.Addr]string{}
	if e == nil {
		return out
	}
	base := e.name + "." + e.namespace + ".svc."
	if !e.headless {
		for _, a := range e.addrs {
			out[a] = base
		}
	}
	for host, addrs := range e.hosts {
		for _, a := range addrs {
			// Of several names the first in alphabetical order, always the same.
			if have, ok := out[a]; !ok || host+"."+base < have {
				out[a] = host + "." + base
			}
		}
	}
	return out
}

// setReverseName sets the name that a service gives to an address; an empty name
// removes it.
func (x *index) setReverseName(a netip.Addr, key, name string) {
	old, _ := x.reverse.getValue(a) // readers may have it
	names := namesByService{}
	maps.Copy(names, old)
	if names[key] = name; name == "" {
		delete(names, key)
	}
	if len(names) == 0 {
		x.reverse.removeKey(a)
	} else {
		x.reverse.setValue(a, names)
	}
}

// setPod notes which pod has an address.
func (x *index) setPod(a netip.Addr, pod, namespace string) {
	if have, ok := x.pods.getValue(a); ok && have.pod == pod {
		return
	}
	x.pods.setValue(a, podOwner{pod: pod, namespace: namespace})
}

// removePod forgets the pod of an address, unless another pod has got it since.
func (x *index) removePod(a netip.Addr, pod string) {
	if have, ok := x.pods.getValue(a); ok && have.pod == pod {
		x.pods.removeKey(a)
	}
}
