package ingress

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"syscall"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/ingress/route"
)

const (
	firstGatewayPort = ingressclass.FirstGatewayPort
	gatewayPorts     = ingressclass.LastGatewayPort - firstGatewayPort + 1
	// maxOfNamespace bounds the ports of one namespace's Gateways, so that some are left for others.
	maxOfNamespace = 128
)

var (
	errNoPort  = fmt.Errorf("all of the machine's ports from %d to %d are taken", firstGatewayPort, ingressclass.LastGatewayPort)
	errTooMany = fmt.Errorf("the Gateways of a namespace may have %d ports", maxOfNamespace)
)

// portKey names a port of a Gateway.
type portKey struct {
	gateway  types.UID
	number   int
	protocol route.Protocol // TLS for all that begin with it
}

func newPortKey(g *route.Gateway, p *route.Port) portKey {
	k := portKey{g.Owner.UID, p.Number, p.Protocol()}
	if k.protocol.HasTLS() {
		k.protocol = route.TLS
	}
	return k
}

// describePort returns the name and the protocol of a port in its Service.
func describePort(p *route.Port) (string, corev1.Protocol) {
	protocol := corev1.ProtocolTCP
	if p.Protocol() == route.UDP {
		protocol = corev1.ProtocolUDP
	}
	return fmt.Sprintf("%s-%d", strings.ToLower(string(protocol)), p.Number), protocol
}

// programGateways gives a socket to each port of the Gateways that have their Service, and closes those
// that are left. It returns their numbers, and whether all have one.
func (s *Server) programGateways(ctx context.Context, all []*route.Gateway) (numbers map[portKey]int, complete bool) {
	numbers, complete = map[portKey]int{}, true
	listed := sync.OnceValue(func() map[int][]portKey { return s.listOwnPorts(all) })
	counts := map[string]int{} // by namespace
	for _, g := range all {
		for _, p := range g.Ports {
			key := newPortKey(g, p)
			var err error
			switch sock := s.sockets[key]; {
			case sock != nil:
				sock.port.Store(p)
			case s.findService(g) == nil: // a quota may refuse it
				continue
			case counts[g.Service.Namespace] >= maxOfNamespace:
				err = errTooMany
			default:
				if sock, err = s.openGatewaySocket(ctx, key, p, listed()); err == nil {
					s.sockets[key] = sock
				}
			}
			if err != nil {
				s.tell(&g.Owner, "PortTaken", fmt.Sprintf("Port %d is not served: %v", p.Number, err))
				complete = false
				continue
			}
			counts[g.Service.Namespace]++
			numbers[key] = s.sockets[key].number
		}
	}
	for key, sock := range s.sockets {
		if numbers[key] == 0 {
			sock.close()
			delete(s.sockets, key)
		}
	}
	return numbers, complete
}

// listOwnPorts returns, by ports of this machine, which ports of Gateways its EndpointSlices lead there.
// The zero key stands for one of a Service that has outlived its Gateway.
func (s *Server) listOwnPorts(all []*route.Gateway) map[int][]portKey {
	keys := map[[3]string]portKey{} // by namespace, Service and the port's name
	for _, g := range all {
		for _, p := range g.Ports {
			name, _ := describePort(p)
			keys[[3]string{g.Service.Namespace, g.Service.Name, name}] = newPortKey(g, p)
		}
	}
	listed := map[int][]portKey{}
	for _, obj := range s.slices.List() {
		slice, ok := obj.(*discoveryv1.EndpointSlice)
		if !ok || findPeer(slice) != s.cfg.Kit.Peer || slice.AddressType != readAddressType(s.cfg.Addresses[0]) {
			continue
		}
		for _, p := range slice.Ports {
			number := int(ptr.Deref(p.Port, 0))
			listed[number] = append(listed[number], keys[[3]string{slice.Namespace, slice.Labels[discoveryv1.LabelServiceName], ptr.Deref(p.Name, "")}])
		}
	}
	return listed
}

// openGatewaySocket listens where the port was before, so that a daemon that starts without a quorum
// is reached. It never does where another is listed too: tenants may write EndpointSlices, and
// would get the clients of others.
func (s *Server) openGatewaySocket(ctx context.Context, key portKey, p *route.Port, listed map[int][]portKey) (*socket, error) {
	taken := map[int]bool{}
	for _, sock := range s.sockets {
		taken[sock.number] = true
	}
	var order []int
	for i, from := 0, rand.IntN(gatewayPorts); i < gatewayPorts; i++ { // at random: one that was just closed may still get clients
		switch number := firstGatewayPort + (from+i)%gatewayPorts; {
		case taken[number]:
		case len(listed[number]) == 0:
			order = append(order, number)
		case len(listed[number]) == 1 && listed[number][0] == key:
			order = append([]int{number}, order...)
		}
	}
	for _, number := range order {
		if sock, err := s.openSocket(ctx, number, p); !errors.Is(err, syscall.EADDRINUSE) {
			return sock, err
		}
	}
	return nil, errNoPort
}
