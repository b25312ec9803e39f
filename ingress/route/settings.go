package route

import (
	"strings"

	"golang.org/x/net/http/httpguts"
	networkingv1 "k8s.io/api/networking/v1"
)

// Annotations of an IngressClass. An Ingress may have the second one, too.
const (
	hstsAnnotation = "mesh.skein.dev/hsts"
	// LoginNamespacesAnnotation lists the namespaces whose Ingresses may answer for the auth-url of another one.
	LoginNamespacesAnnotation = "mesh.skein.dev/login-namespaces"
)

// Settings hold for all rules of a port. Those of Ingresses are annotations of a class.
type Settings struct {
	Proxies Proxies
	// HSTS is the value of Strict-Transport-Security in answers by HTTPS; empty: that is left to pods.
	HSTS            string
	LoginNamespaces []string
}

// HasSettings reports whether a class has an annotation for [ReadSettings].
func HasSettings(class *networkingv1.IngressClass) bool {
	return NamesProxies(class) || class.Annotations[hstsAnnotation] != "" || class.Annotations[LoginNamespacesAnnotation] != ""
}

// ReadSettings reads the annotations of a class.
func ReadSettings(class *networkingv1.IngressClass) Settings {
	hsts, _ := readHSTS(class.Annotations[hstsAnnotation]) // ListUnusedSettings tells
	return Settings{Proxies: ReadProxies("IngressClass", class), HSTS: hsts, LoginNamespaces: splitList(class.Annotations[LoginNamespacesAnnotation])}
}

func readHSTS(text string) (value string, ok bool) {
	text = strings.TrimSpace(text)
	switch on, isBool := readBool(text); {
	case on:
		return "max-age=31536000; includeSubDomains", true // the default of ingress-nginx
	case strings.HasPrefix(text, "max-age=") && httpguts.ValidHeaderFieldValue(text):
		return text, true
	default:
		return "", isBool || text == ""
	}
}

// ListUnusedSettings returns the annotations without effect, other than those about proxies, each with the reason.
// own is the class of an Ingress, and ofPorts the one named portsName, whose settings hold for it. Both may be nil.
func ListUnusedSettings(own, ofPorts *networkingv1.IngressClass, portsName string) (out []string) {
	var holding map[string]string
	if ofPorts != nil {
		holding = ofPorts.Annotations
	}
	if _, ok := readHSTS(holding[hstsAnnotation]); !ok {
		out = append(out, hstsAnnotation+" of IngressClass "+portsName+" (it must be true, false or begin with max-age=)")
	}
	for _, key := range []string{hstsAnnotation, LoginNamespacesAnnotation} {
		if own != nil && own.Annotations[key] != "" && own.Annotations[key] != holding[key] {
			out = append(out, key+" of IngressClass "+own.Name+" (for the machines' ports, move it to an IngressClass named "+portsName+" that has no address of its own)")
		}
	}
	return out
}
