package gateway

import (
	"cmp"
	"crypto/sha256"
	"crypto/tls"
	"encoding/hex"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"skein.dev/skein/ingress/route"
)

// The kinds to which routes attach.
const (
	kindGateway     = "Gateway"
	kindListenerSet = "ListenerSet"
)

type parentKey struct {
	kind string
	types.NamespacedName
}

// parent is a Gateway or a ListenerSet.
type parent struct {
	referrer

	gateway   *gateway
	listeners []*listener
}

// gateway is a Gateway of the peers.
type gateway struct {
	obj  *gatewayv1.Gateway
	out  *route.Gateway
	own  *parent
	sets []*listenerSet // the oldest first
	// claims are the listeners that have their port and host name, of the sets too.
	claims []*listener

	refused    *fault           // nothing of it is served
	unresolved *fault           // of its client certificate
	client     *tls.Certificate // for backends; may be nil
	inputs     []string         // what its version is made of
}

// addGateway returns nil for a Gateway of another controller.
func (t *translator) addGateway(obj *gatewayv1.Gateway) *gateway {
	g := &gateway{obj: obj, out: describeService(obj), inputs: []string{describeGeneration(obj)}}
	switch class := t.classes[string(obj.Spec.GatewayClassName)]; {
	case class != nil && class.Spec.ControllerName == Controller:
		g.refused = checkClass(class)
	case class == nil && obj.Spec.GatewayClassName == ClassName: // it is about to be made
	case class == nil && g.ownsService(t.Service(g.out.Service)):
		g.refused = newFault(gatewayv1.GatewayReasonInvalid, "there is no GatewayClass %s", obj.Spec.GatewayClassName)
	default:
		return nil
	}
	if i := obj.Spec.Infrastructure; i != nil && i.ParametersRef != nil {
		g.refused = newFault(gatewayv1.GatewayReasonInvalidParameters, "it has a parametersRef, which %s does not support", Controller)
	}
	if route.NamesProxies(obj) {
		g.out.Proxies = route.ReadProxies(kindGateway, obj)
		g.inputs = append(g.inputs, fmt.Sprint(g.out.Proxies)) // annotations make no new generation
		if why := g.out.Proxies.Fault; why != "" {             // pods would take the proxy for the client
			g.refused = newFault(gatewayv1.GatewayReasonInvalidParameters, "%s", why)
		}
	}
	for _, a := range obj.Spec.Addresses {
		ip, err := netip.ParseAddr(a.Value)
		switch {
		case valueOr(a.Type, string(gatewayv1.IPAddressType)) != string(gatewayv1.IPAddressType) || a.Value != "" && err != nil:
			g.refused = newFault(gatewayv1.GatewayReasonUnsupportedAddress, "%q is not an address of type IPAddress", a.Value)
		case a.Value != "":
			g.out.Addresses = append(g.out.Addresses, ip.String())
		}
	}
	g.own = &parent{referrer: referrer{kindGateway, obj.Namespace}, gateway: g}
	if c := obj.Spec.TLS; c != nil && c.Backend != nil && c.Backend.ClientCertificateRef != nil {
		g.client, g.unresolved = t.readCertificate(g.own.referrer, *c.Backend.ClientCertificateRef, string(gatewayv1.GatewayReasonInvalidClientCertificateRef))
	}
	t.addListeners(g.own, obj.Spec.Listeners)
	t.parents[parentKey{kindGateway, types.NamespacedName{Namespace: obj.Namespace, Name: obj.Name}}] = g.own
	return g
}

// describeService returns a Gateway without ports yet. Its Service is as GEP-1762 has it.
func describeService(obj *gatewayv1.Gateway) *route.Gateway {
	out := &route.Gateway{
		Owner:   corev1.ObjectReference{APIVersion: gatewayv1.GroupVersion.String(), Kind: kindGateway, Namespace: obj.Namespace, Name: obj.Name, UID: obj.UID},
		Service: types.NamespacedName{Namespace: obj.Namespace, Name: NameService(obj.Name + "-" + ClassName)},
		Labels:  map[string]string{}, Annotations: map[string]string{},
	}
	if i := obj.Spec.Infrastructure; i != nil {
		for k, v := range i.Labels {
			out.Labels[string(k)] = string(v)
		}
		for k, v := range i.Annotations {
			out.Annotations[string(k)] = string(v)
		}
	}
	for k, v := range map[string]string{gatewayv1.GatewayNameLabelKey: obj.Name, gatewayv1.GatewayClassNameLabelKey: string(obj.Spec.GatewayClassName)} {
		if len(validation.IsValidLabelValue(v)) == 0 {
			out.Labels[k] = v
		}
	}
	return out
}

// NameService returns name if a Service may have it, and else one that is made of it.
func NameService(name string) string {
	if len(validation.IsDNS1035Label(name)) == 0 {
		return name
	}
	return "gw-" + strings.ReplaceAll(name[:min(len(name), 40)], ".", "-") + "-" + Digest(name)
}

// Digest returns a short text that is equal only for equal parts.
func Digest(parts ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(parts, "\x00")))
	return hex.EncodeToString(sum[:8])
}

func (g *gateway) ownsService(svc *corev1.Service) bool {
	return svc != nil && metav1.IsControlledBy(svc, g.obj)
}

// completeGateway adds a Gateway, whose routes are attached, to the plan.
func (t *translator) completeGateway(g *gateway) {
	if g.refused == nil {
		g.out.Ports = groupByPort(g.claims)
	}
	for _, l := range g.claims {
		l.out.Table.Sort(compareRules)
		if l.out.Closed {
			g.inputs = append(g.inputs, string(l.spec.Name))
		}
	}
	g.out.Version = Digest(g.inputs...)
	t.plan.Gateways = append(t.plan.Gateways, g.out)

	want := g.obj.DeepCopy()
	status := &want.Status
	var unaddressed *fault
	status.Addresses, unaddressed = t.readAddresses(g)
	refused, unserved, unresolved := summarizeListeners(g.own.listeners)
	unserved = cmp.Or(asInvalid(g.refused), asInvalid(unserved), unaddressed)
	if g.refused == nil && unaddressed == nil && slices.ContainsFunc(g.claims, (*listener).isServed) {
		unserved = nil // a set may have the only listener that is served
	}
	c := t.editConditions(&status.Conditions, g.obj)
	if g.refused == nil && refused != nil && slices.ContainsFunc(g.claims, (*listener).isAccepted) {
		c.put(accepted, metav1.ConditionTrue, refused)
	} else {
		c.set(accepted, cmp.Or(g.refused, refused))
	}
	c.set(programmed, unserved)
	c.set(resolvedRefs, cmp.Or(g.unresolved, unresolved))
	c.warn(string(gatewayv1.GatewayConditionInsecureFrontendValidationMode), warnOfFallback(g.claims))
	status.Listeners = t.describeListeners(g.own, g.obj, status.Listeners, unserved)
	status.AttachedListenerSets = new(int32(0))
	for _, set := range g.sets {
		if t.updateListenerSet(set, unserved) {
			*status.AttachedListenerSets++
		}
	}
	t.addUpdate(want, want.Status, g.obj.Status, g.out)
}

// asInvalid returns why something that is not accepted is not programmed.
func asInvalid(f *fault) *fault {
	if f == nil {
		return nil
	}
	return newFault(gatewayv1.GatewayReasonInvalid, "%s", f.message)
}

// readAddresses returns the addresses of a Gateway's Service, and why some are missing.
func (t *translator) readAddresses(g *gateway) (out []gatewayv1.GatewayStatusAddress, missing *fault) {
	svc, name := t.Service(g.out.Service), g.out.Service.Name
	switch {
	case svc == nil:
		return nil, newFault(gatewayv1.GatewayReasonAddressNotAssigned, "its Service %s has not been created yet; if that fails, the Gateway's events show why", name)
	case !g.ownsService(svc):
		return nil, newFault(gatewayv1.GatewayReasonNoResources, "it needs a Service named %s, but that name is already taken", name)
	}
	const most = 16 // as the API has it
	lacks := slices.Clone(g.out.Addresses)
	for _, in := range svc.Status.LoadBalancer.Ingress {
		lacks = slices.DeleteFunc(lacks, func(a string) bool { return a == in.IP })
		kind := gatewayv1.IPAddressType
		if in.IP == "" {
			kind = gatewayv1.HostnameAddressType
		}
		if len(out) < most {
			out = append(out, gatewayv1.GatewayStatusAddress{Type: &kind, Value: cmp.Or(in.IP, in.Hostname)})
		}
	}
	switch {
	case len(lacks) > 0:
		missing = newFault(gatewayv1.GatewayReasonAddressNotUsable, "its Service %s was not assigned %s; see that Service's events", name, strings.Join(lacks, ", "))
	case len(out) == 0:
		missing = newFault(gatewayv1.GatewayReasonAddressNotAssigned,
			"its Service %s has no address; see that Service's events. Gateways that use the same port need an AddressPool", name)
	}
	return out, missing
}

func warnOfFallback(all []*listener) *fault {
	for _, l := range all {
		if l.out.ClientAuth == tls.RequestClientCert {
			return newFault(gatewayv1.GatewayReasonConfigurationChanged, "listener %s accepts clients without a valid certificate", l.spec.Name)
		}
	}
	return nil
}
