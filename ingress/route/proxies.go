package route

import (
	"net/netip"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Annotations of an IngressClass or a Gateway.
const (
	trustedProxiesAnnotation = "mesh.skein.dev/trusted-proxies"
	proxyProtocolAnnotation  = "mesh.skein.dev/proxy-protocol"
)

// Proxies are those in front of a port that are believed about their clients. The zero value believes none.
type Proxies struct {
	Trusted []netip.Prefix
	// Protocol says that their connections begin with a header of HAProxy's PROXY protocol.
	Protocol bool
	// Fault says why none is believed although an annotation asks for it. Lists of addresses would then see the proxy.
	Fault string
}

// NamesProxies reports whether an object has an annotation about them.
func NamesProxies(obj metav1.Object) bool {
	_, trusts := obj.GetAnnotations()[trustedProxiesAnnotation]
	_, speaks := obj.GetAnnotations()[proxyProtocolAnnotation]
	return trusts || speaks
}

// ReadProxies reads the annotations of an object of that kind.
func ReadProxies(kind string, obj metav1.Object) Proxies {
	of := " of " + kind + " " + obj.GetName()
	list, hasList := obj.GetAnnotations()[trustedProxiesAnnotation]
	text, hasProtocol := obj.GetAnnotations()[proxyProtocolAnnotation]
	trusted, _ := readRanges(list) // none if one cannot be read
	protocol, ok := readBool(text)
	switch {
	case hasProtocol && !ok:
		return Proxies{Fault: "annotation " + proxyProtocolAnnotation + of + " is neither true nor false"}
	case (hasList || protocol) && len(trusted) == 0:
		return Proxies{Fault: "annotation " + trustedProxiesAnnotation + of + " must be a comma-separated list of addresses or CIDRs"}
	}
	return Proxies{Trusted: trusted, Protocol: protocol}
}

// Trusts reports whether an address is a proxy's.
func (p *Proxies) Trusts(a netip.Addr) bool { return containsAddress(p.Trusted, a) }

// FindClient returns a visit as the proxies have seen it. The client is the last address of X-Forwarded-For that is
// no proxy's: it has written those before that itself. false: the header cannot be read so far.
func (p *Proxies) FindClient(v Visit) (Visit, bool) {
	if !p.Trusts(v.Client) {
		return v, true
	}
	if schemes := splitList(strings.Join(v.Request.Header["X-Forwarded-Proto"], ",")); len(schemes) > 0 {
		switch strings.ToLower(schemes[len(schemes)-1]) {
		case "https", "wss":
			v.Scheme, v.Port = "https", 443
		case "http", "ws":
			v.Scheme, v.Port = "http", 80
		}
	}
	for _, text := range slices.Backward(splitList(strings.Join(v.Request.Header["X-Forwarded-For"], ","))) {
		a, err := netip.ParseAddr(text)
		if err != nil {
			withPort, err := netip.ParseAddrPort(text)
			if err != nil {
				return v, false
			}
			a = withPort.Addr()
		}
		if v.Client = a.Unmap().WithZone(""); !p.Trusts(v.Client) {
			break
		}
	}
	return v, true
}
