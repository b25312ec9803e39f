package ingress

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/ingress/feed"
	"skein.dev/skein/ingress/gateway"
	"skein.dev/skein/ingress/route"
)

// maxNote bounds the bytes of a list in an event: the API takes 1024 in all.
const maxNote = 900

// ingressPlan is what the Ingresses ask of the peers.
type ingressPlan struct {
	onMachines *route.Table     // for the machines' own ports
	waiting    []string         // the generations of those in it that have no addresses yet
	classes    []*route.Gateway // those with addresses of their own
	updates    []gateway.Update // of their Ingresses
	objects    map[feed.Key]gateway.Object
	secrets    map[types.NamespacedName]bool
}

// readIngresses makes the tables of all Ingresses, and tells about what has no effect.
func (s *Server) readIngresses() (plan ingressPlan) {
	all, _ := s.ingresses.List(labels.Everything())   // an informer's lister does not fail
	classes, _ := s.classes.List(labels.Everything()) // likewise
	byClass := map[string][]*networkingv1.Ingress{}   // "": those on the machines' ports
	for _, i := range all {
		if ingressclass.IsOurs(i, s.classes) {
			own := ingressclass.FindOwnAddress(i, s.classes)
			byClass[own] = append(byClass[own], i)
		}
	}
	tables := map[string]*route.Table{"": route.NewTable(byClass[""])}
	uids := map[string]types.UID{}
	slices.SortFunc(classes, route.CompareAge)
	for _, class := range classes {
		if ingressclass.HasOwnAddress(class) {
			tables[class.Name], uids[class.Name] = route.NewTable(byClass[class.Name]), class.UID
			g, updates := s.describeClass(class, byClass[class.Name], tables[class.Name])
			plan.classes, plan.updates = append(plan.classes, g), append(plan.updates, updates...)
		}
	}
	plan.onMachines, plan.objects, plan.secrets = tables[""], map[feed.Key]gateway.Object{}, map[types.NamespacedName]bool{}
	plan.waiting = listNew(byClass[""])
	for name, table := range tables {
		maps.Copy(plan.secrets, table.ListSecrets())
		for _, i := range byClass[name] {
			key := feed.NewKey(i)
			key.Class = uids[name]
			plan.objects[key] = i
		}
		if class := s.findPortsClass(name); class != nil {
			key := feed.NewKey(class)
			key.Class = uids[name]
			plan.objects[key] = class
		}
	}
	s.tellOfIngresses(all, tables)
	return plan
}

// tellOfIngresses records an event for what has no effect, once. tables are by the class that has its
// own address, or "".
func (s *Server) tellOfIngresses(all []*networkingv1.Ingress, tables map[string]*route.Table) {
	speaks, told := s.speaker.Speaks(), map[string]string{}
	taken := sync.OnceValue(s.listTakenPorts)
	for _, i := range all {
		tellOf := func(speaks bool, reason, about string, list []string) {
			text, key := strings.Join(list, ", "), i.Namespace+"/"+i.Name+" "+string(i.UID)+" "+about
			if told[key] = text; speaks && text != "" && s.told[key] != text && s.cfg.Kit.Recorder != nil {
				s.cfg.Kit.Recorder.Eventf(i, nil, corev1.EventTypeWarning, reason, "Serving", "%s: %s", about, text[:min(len(text), maxNote)])
			}
		}
		tell := func(reason, about string, list []string) { tellOf(speaks, reason, about, list) }
		if !ingressclass.IsOurs(i, s.classes) {
			name := ingressclass.Of(i)
			if _, err := s.classes.Get(name); apierrors.IsNotFound(err) {
				tell("IngressClassNotFound", "It will be served once there is an IngressClass with the controller "+ingressclass.Controller+" and the name", []string{name})
			}
			continue
		}
		own := ingressclass.FindOwnAddress(i, s.classes)
		if own == "" && s.refused != "" { // each machine says it of itself
			tellOf(true, "PortTaken", "Requests do not reach it on machine "+string(s.cfg.Kit.Peer), []string{s.refused})
		}
		if own == "" {
			tell("PortTaken", "Requests do not reach it on machines where these ports are taken", taken())
		}
		tell("AnnotationNotCarriedOut", "These annotations have no effect", route.ListUnknown(i))
		class, _ := s.classes.Get(ingressclass.Of(i)) // nil if there is none
		tell("AnnotationNotCarriedOut", "These IngressClass annotations have no effect", route.ListUnusedSettings(class, s.findPortsClass(own), cmp.Or(own, ingressclass.Name)))
		tell("IngressClosed", "All requests are denied", route.ListClosed(i))
		tell("ProxiesNotTrusted", "No proxy in front of it is trusted", s.listProxyFaults(i, own))
		tell("PathNotServed", "These paths cannot be served", route.ListUnserved(i))
		if table := tables[own]; table != nil {
			name := types.NamespacedName{Namespace: i.Namespace, Name: i.Name}
			tell("PathNotServed", "It is a canary, but no non-canary Ingress in its namespace has these paths", table.ListLoneCanaries(name))
			tell("PathNotServed", "Its access restrictions are not enforced for these paths, which belong to an older Ingress", table.ListShadowed(name))
		}
	}
	s.told = told
}

// listProxyFaults returns why what its class says of proxies does not hold for an Ingress. own is the class at whose
// addresses it is served, or "".
func (s *Server) listProxyFaults(i *networkingv1.Ingress, own string) (out []string) {
	if class := s.findPortsClass(own); class != nil && route.NamesProxies(class) {
		if fault := route.ReadSettings(class).Proxies.Fault; fault != "" {
			out = append(out, fault+". Until then, Ingresses that restrict source addresses deny all requests")
		}
	} else if class, err := s.classes.Get(ingressclass.Of(i)); err == nil && route.NamesProxies(class) {
		out = append(out, "for the machines' ports, move the annotations of IngressClass "+class.Name+" to an IngressClass named "+ingressclass.Name+" that has no address of its own")
	}
	return out
}

// findPortsClass returns the class that has the settings for a class's own addresses, or with "" for the
// machines' ports, which many classes share; nil: there is none.
func (s *Server) findPortsClass(own string) *networkingv1.IngressClass {
	class, err := s.classes.Get(cmp.Or(own, ingressclass.Name))
	if err != nil || !route.HasSettings(class) || own == "" && ingressclass.HasOwnAddress(class) {
		return nil
	}
	return class
}

// givesWay reports whether a pod on this machine's own network wants to listen on one of our
// ports, as other ingress controllers do: it could not while we have it.
func (s *Server) givesWay() bool {
	return slices.ContainsFunc(s.takers.ListPods(), func(p *corev1.Pod) bool { return p.Spec.NodeName == string(s.cfg.Kit.Peer) })
}

// listTakenPorts returns who has our ports on machines. To Services of type LoadBalancer with the
// machines' own addresses the kernel gives the connections.
func (s *Server) listTakenPorts() (out []string) {
	nodes, _ := s.speaker.Nodes.List(labels.Everything()) // an informer's lister does not fail
	ofMachine := func(in corev1.LoadBalancerIngress) bool {
		return slices.ContainsFunc(nodes, func(n *corev1.Node) bool {
			return slices.ContainsFunc(n.Status.Addresses, func(a corev1.NodeAddress) bool { return a.Address == in.IP })
		})
	}
	for _, svc := range s.takers.ListServices() {
		if slices.ContainsFunc(svc.Status.LoadBalancer.Ingress, ofMachine) {
			for _, port := range ingressclass.ListPorts(svc) {
				out = append(out, fmt.Sprintf("port %d by service %s/%s", port, svc.Namespace, svc.Name))
			}
		}
	}
	for _, p := range s.takers.ListPods() {
		for _, port := range ingressclass.ListPorts(p) {
			out = append(out, fmt.Sprintf("port %d by pod %s/%s", port, p.Namespace, p.Name))
		}
	}
	slices.Sort(out)
	return out
}
