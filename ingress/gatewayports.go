package ingress

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"syscall"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/ingress/route"
)

// The ports of machines to which the Services of Gateways lead. They lie below node ports, and
// below those that the kernel gives to connections.
const (
	firstGatewayPort = 29000
	gatewayPorts     = 1000
)

var errNoPort = fmt.Errorf("all of the machine's ports from %d to %d are taken", firstGatewayPort, firstGatewayPort+gatewayPorts-1)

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

// programGateways gives each port of the Gateways a socket, and closes those that are left. It returns
// their numbers, and whether all have one.
func (s *Server) programGateways(ctx context.Context, all []*route.Gateway) (numbers map[portKey]int, complete bool) {
	numbers, complete = map[portKey]int{}, true
	var listed map[int][]portKey // read when it is needed
	for _, g := range all {
		for _, p := range g.Ports {
			key := newPortKey(g, p)
			if s.sockets[key] == nil {
				if listed == nil {
					listed = s.listOwnPorts(all)
				}
				sock, err := s.openGatewaySocket(ctx, key, p, listed)
				if err != nil {
					s.tell(&g.Owner, "PortTaken", fmt.Sprintf("Port %d is not served: %v", p.Number, err))
					complete = false
					continue
				}
				s.sockets[key] = sock
			}
			s.sockets[key].port.Store(p)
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
func (s *Server) listOwnPorts(all []*route.Gateway) map[int][]portKey {
	listed := map[int][]portKey{}
	for _, g := range all {
		slice := s.findSlice(g, s.cfg.Kit.Peer, s.cfg.Addresses[0])
		for _, p := range g.Ports {
			name, _ := describePort(p)
			if number := findSlicePort(slice, name); number != 0 {
				listed[number] = append(listed[number], newPortKey(g, p))
			}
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
