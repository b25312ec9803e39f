package route

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/types"
)

// Owner names the Ingress or the route that has a rule.
type Owner struct {
	Kind string // KindIngress, "HTTPRoute", ...
	types.NamespacedName
	UID types.UID
}

// KindIngress is the kind of an [Owner] that is no route of the Gateway API.
const KindIngress = "Ingress"

// Rule leads some of a host's requests, or its connections, to Services.
type Rule struct {
	Owner Owner
	Match Match
	// Backends share the requests by their weights. There is at least one, and a weight above 0.
	Backends []Backend
	Options  Options

	host     string  // as an Ingress has it
	reserved *Path   // what its guard was meant for beyond Match: no later rule gets that; may be nil
	fallback bool    // the default backend of an Ingress: after all others
	canary   *canary // nil: only weights choose between the backends
}

// Backend is a port of a Service, and what is done to requests on the way there.
type Backend struct {
	// Service is empty if there is none that may be used: requests that Filters do not answer fail.
	Service types.NamespacedName
	// Host is set for the server of an auth-url, which is like a Service of type ExternalName with that name. Service
	// then has only the namespace.
	Host    string
	Port    networkingv1.ServiceBackendPort
	Weight  int
	Filters Filters
	// TLS says how the pods prove who they are; nil: they need not.
	TLS *BackendTLS

	identity headerSet // in which login servers name users to the Service, by any Ingress of the table
}

// BackendTLS is a BackendTLSPolicy (GEP-1897) together with the client certificate of a Gateway.
type BackendTLS struct {
	// Key is equal for equal values: only their requests may share connections.
	Key string
	// ServerName is sent as SNI. The pod's certificate must be good for it, unless there are Hosts
	// or URIs: then it must have one of those.
	ServerName  string
	Hosts, URIs []string
	// Roots are the trusted authorities; nil: the machine's.
	Roots *x509.CertPool
	// Certificate is shown to pods that ask for one; may be nil.
	Certificate *tls.Certificate
	// Lent says that Certificate is of another namespace than the Service: it is for that one's own pods.
	Lent bool
}

// ChooseBackend returns the backend for a request, or for a connection if r is nil. draw returns a
// random number from 0 to n-1.
func (r *Rule) ChooseBackend(req *http.Request, draw func(n int) int) *Backend {
	if len(r.Backends) == 1 {
		return &r.Backends[0]
	}
	if i, ok := r.canary.chooseBackend(req); ok {
		return &r.Backends[i]
	}
	sum := 0
	for i := range r.Backends {
		sum += r.Backends[i].Weight
	}
	i := 0
	for n := draw(sum); n >= r.Backends[i].Weight; i++ {
		n -= r.Backends[i].Weight
	}
	return &r.Backends[i]
}
