package dataplane

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync/atomic"
	"time"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/ingress/feed"
	"skein.dev/skein/ingress/gateway"
	"skein.dev/skein/ingress/route"
)

// targets are the backends of all rules. A request keeps those that it began with: a rule may lose its
// backend while the request is on its way there.
type targets map[feed.BackendKey]*target

type target struct {
	endpoints atomic.Pointer[feed.Endpoints]
	load      *load // of its Service
}

// findEndpoints returns where a backend is now; that is only read.
func (all targets) findEndpoints(key feed.BackendKey) *feed.Endpoints {
	if t := all[key]; t != nil {
		return t.endpoints.Load()
	}
	return &feed.Endpoints{}
}

// carryOut brings the server to the state that an order leads to.
func (s *server) carryOut(ctx context.Context, o feed.Order, files []*os.File) error {
	s.backends.machines.setStates(o.Machines)
	s.changeTargets(o.Backends)
	if err := s.changeObjects(o.Objects); err != nil {
		return err
	}
	for _, c := range o.Sockets {
		if sock := s.sockets[c.Key]; sock != nil {
			sock.close()
			delete(s.sockets, c.Key)
		}
	}
	s.secrets.Store(new(s.objects))
	for key, sock := range s.sockets {
		port, err := s.findPort(key)
		if err != nil {
			return err
		}
		sock.port.Store(port)
	}
	for _, c := range o.Sockets {
		if c.Value == 0 {
			continue
		}
		port, err := s.findPort(c.Key)
		if err != nil {
			return err
		}
		sock, err := s.openSocket(ctx, files[:c.Value], port)
		if err != nil {
			return err
		}
		s.sockets[c.Key], files = sock, files[c.Value:]
	}
	return nil
}

func (s *server) changeTargets(changes []feed.Change[feed.BackendKey, *feed.Endpoints]) {
	if !slices.ContainsFunc(changes, func(c feed.Change[feed.BackendKey, *feed.Endpoints]) bool {
		return c.Value == nil || s.targets[c.Key] == nil
	}) {
		for _, c := range changes {
			s.targets[c.Key].endpoints.Store(c.Value)
		}
		return
	}
	s.targets = maps.Clone(s.targets)
	for _, c := range changes {
		if c.Value == nil {
			delete(s.targets, c.Key)
			continue
		}
		s.targets[c.Key] = cmp.Or(s.targets[c.Key], &target{})
		s.targets[c.Key].endpoints.Store(c.Value)
	}
	before := s.loads
	s.loads = loads{}
	for key, t := range s.targets {
		s.loads[key.Service] = cmp.Or(before[key.Service], s.loads[key.Service], &load{})
		if t.load == nil {
			t.load = s.loads[key.Service]
		}
	}
}

// changeObjects makes anew the tables whose objects have changed.
func (s *server) changeObjects(changes []feed.Change[feed.Key, json.RawMessage]) error {
	if len(changes) == 0 {
		return nil
	}
	s.objects = maps.Clone(s.objects)
	var ingresses, others bool
	for _, c := range changes {
		ofIngresses := c.Key.Kind == route.KindIngress || c.Key.Kind == feed.KindIngressClass
		ingresses, others = ingresses || ofIngresses, others || !ofIngresses
		if c.Value == nil {
			s.forgetObject(c.Key)
			continue
		}
		obj, err := feed.DecodeObject(c.Key.Kind, c.Value)
		if err != nil {
			return fmt.Errorf("decode %s %s: %w", c.Key.Kind, c.Key.NamespacedName, err)
		}
		s.objects[c.Key] = obj
	}
	if ingresses {
		s.translateIngresses()
	}
	if others {
		s.translateGateways()
	}
	return nil
}

func (s *server) forgetObject(key feed.Key) {
	delete(s.objects, key)
	if key.Kind == feed.KindSecret {
		s.reader.ForgetCertificate(key.NamespacedName)
		s.certs.secrets.ForgetCertificate(key.NamespacedName)
		s.handler.authorities.known.Delete(key.NamespacedName)
	} else {
		s.handler.metrics.forgetOwner(route.Owner{Kind: key.Kind, NamespacedName: key.NamespacedName})
	}
}

func (s *server) translateIngresses() {
	byClass := map[types.UID][]*networkingv1.Ingress{}
	s.settings = map[types.UID]route.Settings{}
	for key, obj := range s.objects {
		switch obj := obj.(type) {
		case *networkingv1.Ingress:
			byClass[key.Class] = append(byClass[key.Class], obj)
		case *networkingv1.IngressClass:
			s.settings[key.Class] = route.ReadSettings(obj)
		}
	}
	s.tables = map[types.UID]*route.Table{}
	for class, all := range byClass {
		s.tables[class] = route.NewTable(all)
	}
}

func (s *server) translateGateways() {
	plan := gateway.Translate(slices.Collect(maps.Values(s.objects)), &s.reader, time.Time{}) // it passes over other kinds
	s.gatewayPorts = map[feed.PortKey]servedPort{}
	for _, g := range plan.Gateways {
		for _, p := range g.Ports {
			s.gatewayPorts[feed.NewPortKey(g, p)] = servedPort{Port: p, settings: route.Settings{Proxies: g.Proxies}}
		}
	}
	s.backends.pods.keepTransports(plan.TLSKeys)
	s.backends.outside.keepTransports(plan.TLSKeys)
}

func (s *server) findPort(key feed.PortKey) (*servedPort, error) {
	port := s.gatewayPorts[key]
	if key.OfIngresses {
		for _, p := range feed.ListIngressPorts(cmp.Or(s.tables[key.Owner], &route.Table{})) {
			if p.Number == key.Number {
				port = servedPort{Port: p, settings: s.settings[key.Owner]}
			}
		}
	}
	if port.Port == nil {
		return nil, fmt.Errorf("port %d of %s: no object uses it", key.Number, key.Owner)
	}
	port.targets = s.targets
	return &port, nil
}
