// Package feed has what the daemon and the data plane of the ingress say to each other.
//
// Its invariant: the data plane gets the objects that the tables are made of, and no others. It
// makes the tables again, by the same pure functions.
package feed

import (
	"cmp"
	"encoding/json"
	"fmt"
	"iter"
	"net/netip"
	"reflect"
	"time"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/api/member"
	"skein.dev/skein/ingress/gateway"
	"skein.dev/skein/ingress/route"
)

// State is all that a data plane is to know. Its maps and their values are never changed.
type State struct {
	Objects  map[Key]gateway.Object
	Backends map[BackendKey]*Endpoints
	Sockets  map[PortKey]*Socket
	Machines map[member.Name]member.State // those that are dead or suspect
}

// BackendKey names a port of a Service.
type BackendKey struct {
	Service types.NamespacedName
	Port    networkingv1.ServiceBackendPort
	Network string // "tcp" or "udp"
	Host    string `json:",omitempty"` // as route.Backend has it
}

// NewBackendKey returns the key of a backend.
func NewBackendKey(b *route.Backend, network string) BackendKey {
	return BackendKey{Service: b.Service, Port: b.Port, Network: network, Host: b.Host}
}

// Endpoints are where a backend is.
type Endpoints struct {
	All []Endpoint
	// Alias says that the Service is of type ExternalName, and Outside that it leads out of the cluster.
	Alias, Outside bool
	// Missing says that there is no such Service.
	Missing bool `json:",omitempty"`
	// Unverified says that some of its endpoints name no pod of its namespace: any pod or Service may come to have their addresses.
	Unverified bool `json:"-"`
	// Refused is why the Service leads nowhere; may be empty.
	Refused Refusal
}

// Endpoint is where a pod takes requests.
type Endpoint struct {
	Address  string               // host:port
	Protocol string               `json:",omitempty"` // as route.Options have it; empty: the Service does not say
	Machine  member.Name          `json:",omitempty"` // empty: not known
	Pod      types.NamespacedName `json:"-"`          // empty: it is none
}

// Refusal tells users why a Service leads nowhere.
type Refusal string

func (r Refusal) Error() string { return string(r) }

// Every tenant may write a Service of type ExternalName, and requests come from the machine: they
// would reach what listens for it alone, and pass the NetworkPolicies of others. So one leads out
// of the cluster, or to pods that any pod of its namespace could ask as well.
const (
	ErrInside    Refusal = "it must be the full name of a Service, such as web.shop.svc.cluster.local, or point outside the cluster; addresses of pods, Services and machines are not allowed"
	ErrIsolated  Refusal = "for a Service in another namespace, it can only reach pods that no NetworkPolicy isolates and that do not use the host network. Create the Ingress in that namespace"
	ErrDatagrams Refusal = "a UDPRoute cannot use such a Service, because machines trust some datagrams that come from a peer"
	ErrLent      Refusal = "a Gateway presents its client certificate to such a Service only if both are in the same namespace"
)

// ErrForeign is that of a backend whose EndpointSlices were written by hand, and would lead past a NetworkPolicy.
const ErrForeign Refusal = "its endpoints are pods in another namespace that a NetworkPolicy isolates, or addresses that may reach such pods " +
	"(Services, node ports, host ports or unknown pods). Create the Ingress or route in the pods' namespace"

// ErrStranger is that of a backend whose auth-url is served by an Ingress that could be an impostor's.
const ErrStranger Refusal = "an Ingress in another namespace serves its auth-url. If that is the login server's namespace, list it in the annotation " +
	route.LoginNamespacesAnnotation + " of this Ingress, or point auth-url at the Service"

// ErrTooMany is that of a backend whose namespace has used up its share of endpoints.
const ErrTooMany Refusal = "the backends in its namespace have too many endpoints, counted once for each port that a rule uses"

// PortKey names a port as clients know it.
type PortKey struct {
	// Owner is a Gateway, or with OfIngresses an IngressClass; empty: the machine.
	Owner       types.UID
	OfIngresses bool
	Number      int
	Protocol    route.Protocol // TLS for all that begin with it
}

// NewPortKey returns the key of a Gateway's port, or that of the machine's for Ingresses if g is nil.
func NewPortKey(g *route.Gateway, p *route.Port) PortKey {
	k := PortKey{OfIngresses: true, Number: p.Number, Protocol: p.Protocol()}
	if g != nil {
		k.Owner, k.OfIngresses = g.Owner.UID, g.Owner.Kind == "IngressClass"
	}
	if k.Protocol.HasTLS() {
		k.Protocol = route.TLS
	}
	return k
}

// ListIngressPorts returns the ports of HTTP and HTTPS with the table of some Ingresses.
func ListIngressPorts(table *route.Table) []*route.Port {
	return []*route.Port{
		{Number: ingressclass.HTTPPort, Listeners: []*route.Listener{{Protocol: route.HTTP, Table: table}}},
		{Number: ingressclass.HTTPSPort, Listeners: []*route.Listener{{Protocol: route.HTTPS, Table: table}}},
	}
}

// Socket is a port of the machine that the daemon has opened.
type Socket struct {
	Number int
	// Files are descriptors: one of TCP, or one of UDP for each of the machine's addresses.
	Files []int
}

// Hello is the daemon's first message. With it come the channel for questions and, if there is an
// access log, a pipe for its lines.
type Hello struct{}

// Order is each further one. With it come the files of its Sockets, in their order. The data plane
// answers with a [Receipt] when it has carried it out.
type Order struct {
	// Ping asks for a receipt, and Gather for [Metrics]: neither changes anything.
	Ping, Gather bool
	Objects      []Change[Key, json.RawMessage]
	Backends     []Change[BackendKey, *Endpoints]
	Sockets      []Change[PortKey, int] // the number of files
	Machines     map[member.Name]member.State
}

// Change gives a key its value; the zero value removes it.
type Change[K, V any] struct {
	Key   K
	Value V `json:",omitzero"`
}

// ShutdownGrace is the time that requests have to finish when their socket is closed.
const ShutdownGrace = 5 * time.Second

// Receipt answers a Hello or an Order.
type Receipt struct{}

// Metrics answer an Order with Gather.
type Metrics struct {
	// Families are MetricFamily messages in Prometheus's protocol buffers, each behind its length as a varint.
	Families []byte
}

// MaxMetrics bounds the bytes of [Metrics.Families].
const MaxMetrics = 4 << 20

// Question is what the data plane asks of the daemon: whether Address is inside the cluster, which is
// answered with a bool, or to tell of Trouble.
type Question struct {
	Address netip.Addr
	// Granted leaves out the externalIPs of Services, by which anybody can claim any address.
	Granted bool
	Trouble *Trouble
}

// Trouble is what became of a request: its Service was refused, or else its pod took no connection.
type Trouble struct {
	Owner   route.Owner
	Backend BackendKey
	Refused Refusal
	Pod     string // host:port
}

// NewOrder returns the order that leads from one state to another, and its files.
func NewOrder(from, to State) (o Order, files []int, err error) {
	o.Machines = to.Machines
	for key, obj := range listChanges(from.Objects, to.Objects, isSameObject) {
		text, err := encodeObject(obj)
		if err != nil {
			return o, nil, fmt.Errorf("encode %s %s: %w", key.Kind, key.NamespacedName, err)
		}
		o.Objects = append(o.Objects, Change[Key, json.RawMessage]{key, text})
	}
	for key, e := range listChanges(from.Backends, to.Backends, func(a, b *Endpoints) bool { return a == b || reflect.DeepEqual(a, b) }) {
		o.Backends = append(o.Backends, Change[BackendKey, *Endpoints]{key, e})
	}
	for key, sock := range listChanges(from.Sockets, to.Sockets, func(a, b *Socket) bool { return a == b }) {
		own := cmp.Or(sock, &Socket{}).Files
		o.Sockets, files = append(o.Sockets, Change[PortKey, int]{key, len(own)}), append(files, own...)
	}
	return o, files, nil
}

// listChanges yields the entries of to that from lacks, and the zero value for keys that only from has.
func listChanges[K comparable, V any](from, to map[K]V, same func(a, b V) bool) iter.Seq2[K, V] {
	return func(yield func(K, V) bool) {
		var none V
		for key := range from {
			if _, stays := to[key]; !stays && !yield(key, none) {
				return
			}
		}
		for key, now := range to {
			if before, had := from[key]; (!had || !same(before, now)) && !yield(key, now) {
				return
			}
		}
	}
}
