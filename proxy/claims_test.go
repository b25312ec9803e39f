package proxy_test

import (
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/member"
	"skein.dev/skein/internal/portgrant"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/lb/lbtest"
)

// external is a service with an external address, made in that year.
func external(name, ip, at string, year int) *corev1.Service {
	s := service(name, ip)
	s.Spec.ExternalIPs = []string{at}
	s.CreationTimestamp = metav1.Date(year, 1, 1, 0, 0, 0, 0, time.UTC)
	return s
}

// told waits for an event that says so.
func (p *peer) told(t *testing.T, words ...string) {
	t.Helper()
	for {
		select {
		case e := <-p.events.Events:
			all := true
			for _, w := range words {
				all = all && strings.Contains(e, w)
			}
			if all {
				return
			}
		case <-time.After(10 * time.Second):
			t.Fatalf("no event says %q", words)
		}
	}
}

func TestTwoServicesWithOneExternalAddressHarmNobodyElse(t *testing.T) {
	kernel := &lbtest.Kernel{}
	objects := []string{"ns/other 10.1.0.3", "ns/young 10.1.0.1", "ns/old 10.1.0.2", "ns/old 10.1.0.2"}
	run := func(t *testing.T) *peer {
		t.Helper()
		return start(t, kernel, true,
			service("other", "10.96.0.1"), slice("other", "10.1.0.3@p1"),
			external("young", "10.96.0.2", "192.0.2.1", 2026), slice("young", "10.1.0.1@p1"),
			external("old", "10.96.0.3", "192.0.2.1", 2025), slice("old", "10.1.0.2@p1"))
	}
	t.Run("at the first start", func(t *testing.T) {
		p := run(t)
		p.becomes(t, objects...)
		p.told(t, "AddressNotProxied", "192.0.2.1:80", "taken by ns/old")
	})
	t.Run("after a restart, and when somebody removes everything", func(t *testing.T) {
		p := run(t)
		p.becomes(t, objects...)
		kernel.Flush(t)
		p.becomes(t, objects...)
		if err := p.client.CoreV1().Services("ns").Delete(t.Context(), "old", metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		p.becomes(t, "ns/other 10.1.0.3", "ns/young 10.1.0.1", "ns/young 10.1.0.1") // the next in age has it
	})
}

func TestALoadBalancersAddressIsNotTakenByAnOlderServiceThatNamesIt(t *testing.T) {
	balanced := external("balanced", "10.96.0.2", "192.0.2.1", 2026) // it names the address as well, as some do
	balanced.Spec.Type, balanced.Spec.LoadBalancerSourceRanges = corev1.ServiceTypeLoadBalancer, []string{"198.51.100.0/24"}
	balanced.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.1"}}
	p := start(t, &lbtest.Kernel{}, true,
		external("old", "10.96.0.1", "192.0.2.1", 2020), slice("old", "10.1.0.1@p1"), balanced, slice("balanced", "10.1.0.2@p1"))
	p.becomes(t, "ns/old 10.1.0.1", "ns/balanced 10.1.0.2", "ns/balanced 10.1.0.2")
	p.told(t, "AddressNotProxied", "192.0.2.1:80", "taken by ns/balanced")
	if all := p.kernel.Services(); len(all[2].Sources) != 1 {
		t.Errorf("open to %v; want the load balancer's source ranges", all[2].Sources)
	}
}

func TestWhatTheKernelRefusesIsToldAndTriedAgain(t *testing.T) {
	kernel := &lbtest.Kernel{}
	kernel.Refuse(lb.Front{Addr: netip.MustParseAddr("10.96.0.2"), Protocol: lb.TCP, Port: 80}, errors.New("no room"))
	p := start(t, kernel, true, service("a", "10.96.0.1"), service("b", "10.96.0.2"), service("c", "10.96.0.3"))
	p.becomes(t, "ns/a", "ns/c")
	p.told(t, "AddressNotProxied", "10.96.0.2:80", "no room")
	kernel.Refuse(lb.Front{Addr: netip.MustParseAddr("10.96.0.2"), Protocol: lb.TCP, Port: 80}, nil)
	p.becomes(t, "ns/a", "ns/b", "ns/c")
}

func TestNobodyTakesWhatIsTheMeshsOrTheClusters(t *testing.T) {
	evil := external("evil", "10.96.0.2", "10.96.0.1", 2020)
	evil.Spec.ExternalIPs = append(evil.Spec.ExternalIPs, "10.96.0.10", "10.244.1.7", "192.0.2.7", "192.0.2.9")
	evil.Spec.Ports = append(evil.Spec.Ports, corev1.ServicePort{Name: "api", Port: 6443}, corev1.ServicePort{Name: "node", Port: 30080})
	evil.Status.Conditions = []metav1.Condition{{Type: portgrant.ExternalConditionType, Message: "192.0.2.7:80"}}
	p := start(t, &lbtest.Kernel{}, true, service("victim", "10.96.0.1"))
	p.view.Set(member.Peer{Name: "p1", Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.7")}})
	p.becomes(t, "ns/victim")
	if _, err := p.client.CoreV1().Services("ns").Create(t.Context(), evil, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	// Its own address with three ports, the machine's address with port 80,
	// and an address that is nobody's with three.
	p.becomes(t, "ns/victim", "ns/evil", "ns/evil:api", "ns/evil:node", "ns/evil", "ns/evil", "ns/evil:api", "ns/evil:node")
	p.told(t, "10.96.0.1:80", "10.96.0.10:80", "10.244.1.7:80", "192.0.2.7:6443", "192.0.2.7:30080")
	// A range that is added later is the cluster's, too.
	more := &networkingv1.ServiceCIDR{ObjectMeta: metav1.ObjectMeta{Name: "more"}, Spec: networkingv1.ServiceCIDRSpec{CIDRs: []string{"192.0.2.8/29"}}}
	if _, err := p.client.NetworkingV1().ServiceCIDRs().Create(t.Context(), more, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	p.becomes(t, "ns/victim", "ns/evil", "ns/evil:api", "ns/evil:node", "ns/evil")
}

func TestHostPortsGiveWayToServicesAndTheMesh(t *testing.T) {
	ports := &lb.Feed{}
	svc := service("a", "10.96.0.1")
	svc.Spec.Type, svc.Spec.IPFamilies, svc.Spec.Ports[0].NodePort = corev1.ServiceTypeNodePort, []corev1.IPFamily{corev1.IPv4Protocol}, 30080
	p := startWith(t, &lbtest.Kernel{}, true, ports, svc)
	pod := func(name, at string) lb.Service {
		return lb.Service{Front: front(at), Name: name, Backends: []netip.AddrPort{netip.MustParseAddrPort("10.2.0.1:80")}, Local: true}
	}
	ports.Set([]lb.Service{
		pod("ns/all:30080", "0.0.0.0:30080"), pod("ns/one:30080", "192.0.2.7:30080"), pod("ns/api:6443", "0.0.0.0:6443"),
		pod("ns/gateway:62000", "0.0.0.0:62000"), pod("ns/dns:80", "10.96.0.10:80"), pod("ns/good:80", "0.0.0.0:80"),
	})
	p.becomes(t, "ns/good:80 10.2.0.1", "ns/a", "ns/a")
	if err := p.client.CoreV1().Services("ns").Delete(t.Context(), "a", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	p.becomes(t, "ns/good:80 10.2.0.1", "ns/all:30080 10.2.0.1", "ns/one:30080 10.2.0.1")
}

func front(at string) lb.Front {
	a := netip.MustParseAddrPort(at)
	return lb.Front{Addr: a.Addr(), Protocol: lb.TCP, Port: a.Port()}
}

func TestAMachinesOwnProgramsKeepTheirPorts(t *testing.T) {
	git := external("git", "10.96.0.2", "192.0.2.7", 2020)
	git.Spec.Ports = append(git.Spec.Ports, corev1.ServicePort{Name: "ssh", Port: 22}) // as the SSH server of the tests' machine
	git.Status.Conditions = []metav1.Condition{{Type: portgrant.ExternalConditionType, Message: "192.0.2.7:80"}}
	p := start(t, &lbtest.Kernel{}, true)
	p.view.Set(member.Peer{Name: "p1", Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.7")}})
	if _, err := p.client.CoreV1().Services("ns").Create(t.Context(), git, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	p.becomes(t, "ns/git:ssh", "ns/git", "ns/git")
	p.told(t, "192.0.2.7:22 is a port that a process on the machine already listens on")
}

func TestTheVirtualAddressOfTheAPIIsNoServices(t *testing.T) {
	p := start(t, &lbtest.Kernel{}, true, external("web", "10.96.0.2", "192.0.2.1", 2025), slice("web", "10.1.0.1@p1"))
	p.becomes(t, "ns/web 10.1.0.1", "ns/web 10.1.0.1")
	p.proxy.SetVIP(netip.MustParseAddr("192.0.2.1"), netip.MustParseAddrPort("192.0.2.11:6443"))
	p.becomes(t, "ns/web 10.1.0.1", "the API 192.0.2.11")
	p.told(t, "AddressNotProxied", "192.0.2.1:80", "virtual address of the API")
	p.proxy.SetVIP(netip.Addr{}, netip.AddrPort{})
	p.becomes(t, "ns/web 10.1.0.1", "ns/web 10.1.0.1")
}
