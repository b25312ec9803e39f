package proxy_test

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/member/membertest"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/lb/lbtest"
	"skein.dev/skein/proxy"
)

func hostPort(name, to string) lb.Service {
	return lb.Service{
		Front: lb.Front{Addr: netip.MustParseAddr("127.0.0.1"), Protocol: lb.TCP, Port: 8080}, Name: name,
		Backends: []netip.AddrPort{netip.MustParseAddrPort(to)},
	}
}

func TestHostPortsAreWrittenBesideTheServices(t *testing.T) {
	ports := &lb.Feed{}
	p := startWith(t, &lbtest.Kernel{}, true, ports, service("a", "10.96.0.1"), slice("a", "10.1.0.1@p1"))
	p.becomes(t, "ns/a 10.1.0.1")
	ports.Set([]lb.Service{hostPort("ns/p:8080", "10.2.0.1:80")})
	p.becomes(t, "ns/a 10.1.0.1", "ns/p:8080 10.2.0.1")
	ports.Set([]lb.Service{hostPort("ns/q:8080", "10.2.0.2:80")})
	p.becomes(t, "ns/a 10.1.0.1", "ns/q:8080 10.2.0.2")
	ports.Set(nil)
	p.becomes(t, "ns/a 10.1.0.1")
}

func TestHostPortsOfAnEarlierRunStayUntilTheNewOnesAreKnown(t *testing.T) {
	kernel := &lbtest.Kernel{}
	kernel.Open(t).Apply(t.Context(), lb.Change{Set: []lb.Service{hostPort("ns/p:8080", "10.2.0.1:80")}}) //nolint:errcheck // the next line shows it
	ports := &lb.Feed{}
	p := startWith(t, kernel, true, ports, service("a", "10.96.0.1"), slice("a", "10.1.0.1@p1"))
	p.becomes(t, "ns/a 10.1.0.1", "ns/p:8080 10.2.0.1")
	ports.Set(nil)
	p.becomes(t, "ns/a 10.1.0.1")
}

func TestAPodTakesNoPortOfTheMachinesPrograms(t *testing.T) {
	ports := &lb.Feed{}
	p := startWith(t, &lbtest.Kernel{}, true, ports) // port 22 is a program's
	ssh, web := hostPort("ns/thief:22", "10.2.0.1:22"), hostPort("ns/web:8080", "10.2.0.1:80")
	ssh.Front.Addr, ssh.Front.Port = netip.IPv4Unspecified(), 22
	ports.Set([]lb.Service{ssh, web})
	p.becomes(t, "ns/web:8080 10.2.0.1")
}

// A tenant's service may be older than the SSH server, or be written while that restarts.
func TestAProgramGetsItsPortBackWhenItStarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var listens atomic.Bool
		kernel, machine := &lbtest.Kernel{}, netip.MustParseAddr("192.0.2.7")
		svc := service("ssh", "10.96.0.7")
		svc.Spec.Ports[0].Port = 22
		svc.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: machine.String()}}
		factory := informers.NewSharedInformerFactory(fake.NewClientset(svc, slice("ssh", "10.1.0.1@p1")), 0)
		view := &membertest.View{}
		view.Set(member.Peer{Name: "p1", Addresses: []netip.Addr{machine}})
		none := func(context.Context) (net.Listener, error) { return nil, errors.New("no ports here") }
		x, err := proxy.New(proxy.Config{
			Kit: component.Kit{Peer: "p1", Informers: factory}, Backend: kernel.Open(t), View: view, Metrics: none,
			Listen: func(ctx context.Context, _ uint16) (net.Listener, error) { return none(ctx) },
			Listeners: func() map[lb.Port]bool {
				if !listens.Load() {
					return nil
				}
				return map[lb.Port]bool{{Protocol: lb.TCP, Number: 22}: true}
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- x.Run(ctx) }()
		factory.Start(ctx.Done())
		for _, step := range []struct {
			what   string
			listen bool
			after  time.Duration
			taken  bool // the service has the port
		}{
			{"no program listens", false, time.Second, true},
			{"one has started", true, 15 * time.Second, false},
			{"it restarts", false, 30 * time.Second, false},
			{"it listens again", true, 15 * time.Second, false},
			{"it was removed", false, 2 * time.Minute, true},
		} {
			listens.Store(step.listen)
			time.Sleep(step.after)
			taken := slices.ContainsFunc(kernel.Services(), func(s lb.Service) bool { return s.Front.Addr == machine })
			if taken != step.taken {
				t.Errorf("%s: the service has the port: %t", step.what, taken)
			}
		}
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		factory.Shutdown()
	})
}
