package proxy

import (
	"maps"
	"slices"
	"time"

	"github.com/prometheus/procfs"
	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/network/lb"
)

// ListListeners returns the ports on which programs of this machine take connections from
// others. What cannot be read counts as none.
func ListListeners() map[lb.Port]bool {
	fs, err := procfs.NewDefaultFS()
	if err != nil {
		return nil
	}
	const listening = 10 // TCP_LISTEN
	out := map[lb.Port]bool{}
	tcp, _ := fs.NetTCP()   //nolint:staticcheck // the way that it advises needs a module of the kernel
	tcp6, _ := fs.NetTCP6() //nolint:staticcheck // likewise
	for _, s := range slices.Concat(tcp, tcp6) {
		if s.St == listening && !s.LocalAddr.IsLoopback() {
			out[lb.Port{Protocol: lb.TCP, Number: uint16(s.LocalPort)}] = true
		}
	}
	udp, _ := fs.NetUDP()
	udp6, _ := fs.NetUDP6()
	for _, s := range slices.Concat(udp, udp6) {
		if s.RemPort == 0 && !s.LocalAddr.IsLoopback() {
			out[lb.Port{Protocol: lb.UDP, Number: uint16(s.LocalPort)}] = true
		}
	}
	return out
}

// namesAddresses reports whether the service has addresses that users or load balancers chose:
// they may be those of machines.
func namesAddresses(svc *corev1.Service) bool {
	return len(svc.Spec.ExternalIPs) > 0 || len(svc.Status.LoadBalancer.Ingress) > 0
}

const (
	// listenersPoll is how often it is looked who listens, while somebody could take a port there.
	listenersPoll = 10 * time.Second
	// listenerMemory is for how long a port stays a program's that listens there no more: it may
	// restart, and must not lose the port over that.
	listenerMemory = time.Minute
)

// listeners are the ports of this machine's programs, which neither services nor pods take.
type listeners struct {
	heard map[lb.Port]time.Time // when a program last listened there
	named map[string]bool       // keys of the services that name addresses, and of host ports
}

// readListeners returns the ports on which programs listen, or did a moment ago.
func (l *syncLoop) readListeners(now time.Time) map[lb.Port]bool {
	for port := range l.cfg.Listeners() {
		l.ports.heard[port] = now
	}
	out := map[lb.Port]bool{}
	for port, at := range l.ports.heard {
		if now.Sub(at) > listenerMemory {
			delete(l.ports.heard, port)
		} else {
			out[port] = true
		}
	}
	return out
}

// compareListeners has the services that name addresses rendered again if programs listen
// elsewhere than before. A program that starts after a service was made gets its port back.
func (l *syncLoop) compareListeners() {
	if len(l.ports.named) == 0 {
		return
	}
	if now := l.readListeners(time.Now()); !maps.Equal(now, l.peerState.Reserved.Listening) {
		l.peerState.Reserved.Listening = now
		for key := range l.ports.named {
			l.dirty.Add(key)
		}
	}
}
