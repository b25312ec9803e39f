package route

import (
	"crypto/tls"
	"crypto/x509"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// Gateway is a set of ports with addresses of their own: a Gateway of the Gateway API, or an
// IngressClass that asks for an address. A Service of type LoadBalancer leads them to the peers.
type Gateway struct {
	// Owner is the object that asks for it.
	Owner corev1.ObjectReference
	// Service is the name of that Service; Labels and Annotations are for it.
	Service             types.NamespacedName
	Labels, Annotations map[string]string
	// Addresses are the IP addresses that it asks for; none: any.
	Addresses []string
	// Ports are empty while it cannot be served. It keeps its Service, and so its addresses.
	Ports []*Port
	// Proxies are in front of a Gateway of the Gateway API. A class has them in its [Settings].
	Proxies Proxies
	// Version is equal on peers that have read the same generations of its objects.
	Version string
}

// Protocol is what clients speak to a listener.
type Protocol string

// The protocols. HTTPS, TLS and Passthrough may share a port.
const (
	HTTP        Protocol = "HTTP"
	HTTPS       Protocol = "HTTPS"
	TLS         Protocol = "TLS"         // ends here, and what is in it goes to a pod
	Passthrough Protocol = "Passthrough" // TLS that ends in a pod
	TCP         Protocol = "TCP"
	UDP         Protocol = "UDP"
)

// HasTLS reports whether clients begin with a TLS handshake.
func (p Protocol) HasTLS() bool { return p == HTTPS || p == TLS || p == Passthrough }

// Network returns "udp" or "tcp".
func (p Protocol) Network() string {
	if p == UDP {
		return "udp"
	}
	return "tcp"
}

// Port is a port as clients know it.
type Port struct {
	Number int
	// Listeners differ in their host names; there is at least one.
	Listeners []*Listener
}

// Listener takes the clients of a port that name some hosts.
type Listener struct {
	Protocol Protocol
	// Hostname is empty for all hosts; "*.example.com" stands for all that end so.
	Hostname string
	// Closed refuses the clients, which no other listener gets in its place.
	Closed bool
	// Certificates are shown to clients; none: those that the Ingresses of Table name.
	Certificates []tls.Certificate
	// ClientAuth and ClientCAs say how clients prove who they are.
	ClientAuth tls.ClientAuthType
	ClientCAs  *x509.CertPool
	Table      *Table
}

// Protocol returns that of a listener of the port. All agree in [Protocol.HasTLS], and without TLS
// they have the same one.
func (p *Port) Protocol() Protocol { return p.Listeners[0].Protocol }

// FindListener returns the listener whose host name is closest to host; nil: none matches.
func (p *Port) FindListener(host string) (found *Listener) {
	host = normalizeHost(host)
	for _, l := range p.Listeners {
		if l.Hostname == host {
			return l
		}
		if Covers(l.Hostname, host) && (found == nil || len(l.Hostname) > len(found.Hostname)) {
			found = l
		}
	}
	return found
}

// Covers reports whether all hosts that name stands for match pattern. Both are host names as
// listeners have them.
func Covers(pattern, name string) bool {
	suffix, wild := strings.CutPrefix(pattern, "*")
	return pattern == "" || pattern == name || wild && len(name) > len(suffix) && strings.HasSuffix(name, suffix)
}
