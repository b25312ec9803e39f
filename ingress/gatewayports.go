package ingress

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/netip"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/utils/ptr"

	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/ingress/feed"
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
	errTooMany = fmt.Errorf("the Gateways of a namespace may use at most %d ports", maxOfNamespace)
)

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
func (s *Server) programGateways(ctx context.Context, all []*route.Gateway) (numbers map[feed.PortKey]int, complete bool) {
	numbers, complete = map[feed.PortKey]int{}, true
	listed := sync.OnceValue(func() map[int][]feed.PortKey { return s.listOwnPorts(all) })
	counts := map[string]int{} // by namespace
	for _, g := range all {
		for _, p := range g.Ports {
			key := feed.NewPortKey(g, p)
			var err error
			switch sock := s.sockets[key]; {
			case sock != nil:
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
			numbers[key] = s.sockets[key].Number
		}
	}
	for key, sock := range s.sockets {
		if numbers[key] == 0 {
			closeSocket(sock)
			delete(s.sockets, key)
		}
	}
	return numbers, complete
}

// listOwnPorts returns, by ports of this machine, which ports of Gateways its EndpointSlices lead there.
// The zero key stands for one of a Service that has outlived its Gateway.
func (s *Server) listOwnPorts(all []*route.Gateway) map[int][]feed.PortKey {
	keys := map[[3]string]feed.PortKey{} // by namespace, Service and the port's name
	for _, g := range all {
		for _, p := range g.Ports {
			name, _ := describePort(p)
			keys[[3]string{g.Service.Namespace, g.Service.Name, name}] = feed.NewPortKey(g, p)
		}
	}
	listed := map[int][]feed.PortKey{}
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
func (s *Server) openGatewaySocket(ctx context.Context, key feed.PortKey, p *route.Port, listed map[int][]feed.PortKey) (*feed.Socket, error) {
	taken := map[int]bool{}
	for _, sock := range s.sockets {
		taken[sock.Number] = true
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

// openSocket listens on a port of the machine. The daemon keeps the socket, and never reads it: while
// one data plane follows another, clients wait and are not refused.
func (s *Server) openSocket(ctx context.Context, number int, port *route.Port) (*feed.Socket, error) {
	sock := &feed.Socket{Number: number}
	keep := func(conn io.Closer, err error) error {
		if err != nil {
			return err
		}
		defer conn.Close()                            // a copy stays, for which Go's poller does not wake
		raw, err := conn.(syscall.Conn).SyscallConn() // as Config promises
		if err != nil {
			return err
		}
		closed := raw.Control(func(fd uintptr) {
			var copied int
			if copied, err = unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0); err == nil {
				sock.Files = append(sock.Files, copied)
			}
		})
		return errors.Join(closed, err)
	}
	var err error
	if port.Protocol() != route.UDP {
		err = keep(s.cfg.Listen(ctx, number))
	} else {
		for i := 0; i < len(s.cfg.Addresses) && err == nil; i++ { // one each: an answer must come from the address that was asked
			err = keep(s.cfg.ListenPacket(ctx, netip.AddrPortFrom(s.cfg.Addresses[i], uint16(number))))
		}
	}
	if err != nil {
		closeSocket(sock)
		return nil, fmt.Errorf("listen for %s: %w", port.Protocol(), err)
	}
	return sock, nil
}

// closeSocket closes the daemon's files of a socket. The port is free once the data plane has closed its own.
func closeSocket(sock *feed.Socket) {
	for _, fd := range sock.Files {
		_ = unix.Close(fd) // nothing waits to be written
	}
}
