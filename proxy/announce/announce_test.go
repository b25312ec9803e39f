package announce_test

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/events"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/member/membertest"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/apiserver/storage/memstore"
	"skein.dev/skein/network/ns"
	"skein.dev/skein/network/nstest"
	"skein.dev/skein/proxy/announce"
	"skein.dev/skein/proxy/owner"
)

var address = netip.MustParseAddr("192.0.2.77")

// machine is one with an announcer, at the end of a cable to the client.
type machine struct {
	name     member.Name
	stop     context.CancelFunc
	ended    chan error
	hardware string
}

func startMachine(t *testing.T, name member.Name, at string, client *nstest.NS, all informers.SharedInformerFactory, view member.View, s announce.Store) *machine {
	t.Helper()
	n := nstest.New(t)
	n.Join(t, "eth0", at, client, string(name), "")
	m := &machine{name: name, ended: make(chan error, 1)}
	client.Plug(t, string(name), "lan")
	n.Do(t, func() error {
		dev, err := net.InterfaceByName("eth0")
		m.hardware = dev.HardwareAddr.String()
		return err
	})
	a, err := announce.New(announce.Config{
		Kit:   newKit(name, all),
		Store: s, View: view, Own: []netip.Addr{netip.MustParsePrefix(at).Addr()},
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	m.stop = stop
	go func() { m.ended <- ns.Do(n.Path, func() error { return a.Run(ctx) }) }()
	return m
}

// find waits until the client's kernel has the address at the machine.
func (m *machine) find(t *testing.T, client *nstest.NS, within time.Duration) time.Duration {
	t.Helper()
	began, last := time.Now(), ""
	for time.Since(began) < within {
		client.Do(t, func() error {
			c, err := net.Dial("udp", netip.AddrPortFrom(address, 9).String())
			if err != nil {
				return err
			}
			defer c.Close()
			_, _ = c.Write([]byte("x"))
			all, err := netlink.NeighList(0, netlink.FAMILY_V4)
			for _, e := range all {
				if e.IP.Equal(address.AsSlice()) {
					last = e.HardwareAddr.String()
				}
			}
			return err
		})
		if last == m.hardware {
			return time.Since(began)
		}
		time.Sleep(20 * time.Millisecond)
	}
	t.Fatalf("%s is at %q after %v, want it at %s, %s", address, last, within, m.name, m.hardware)
	return 0
}

// listOnly is a source that cannot begin a watch with what there is.
type listOnly struct{ *cache.ListWatch }

// IsWatchListSemanticsUnSupported tells client-go's reflectors to list and then watch.
func (listOnly) IsWatchListSemanticsUnSupported() bool { return true }

func newKit(name member.Name, all informers.SharedInformerFactory) component.Kit {
	return component.Kit{Peer: name, Informers: all, Recorder: &events.FakeRecorder{}, Log: slog.New(slog.DiscardHandler)}
}

// newInformers returns those of a cluster with the objects, a pool, and the Nodes a and b.
func newInformers(objects ...runtime.Object) informers.SharedInformerFactory {
	for _, name := range []string{"a", "b"} {
		n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}
		n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
		objects = append(objects, n)
	}
	all := informers.NewSharedInformerFactory(fake.NewClientset(objects...), 0)
	pool := v1alpha1.AddressPool{ObjectMeta: metav1.ObjectMeta{Name: "all"}, Spec: v1alpha1.AddressPoolSpec{Addresses: []string{"192.0.2.64/28"}}}
	all.InformerFor(&v1alpha1.AddressPool{}, func(kubernetes.Interface, time.Duration) cache.SharedIndexInformer {
		return cache.NewSharedIndexInformer(listOnly{&cache.ListWatch{
			ListWithContextFunc: func(context.Context, metav1.ListOptions) (runtime.Object, error) {
				return &v1alpha1.AddressPoolList{Items: []v1alpha1.AddressPool{pool}}, nil
			},
			WatchFuncWithContext: func(context.Context, metav1.ListOptions) (watch.Interface, error) { return watch.NewFake(), nil },
		}}, &v1alpha1.AddressPool{}, 0, cache.Indexers{})
	})
	return all
}

func TestAnAddressIsGivenToTheNextPeer(t *testing.T) {
	client := nstest.New(t)
	client.Bridge(t, "lan")
	client.Address(t, "lan", "192.0.2.9/24")

	svc := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "web"}, Spec: corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer}}
	svc.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: address.String()}}
	all := newInformers(svc)

	s, view := memstore.New(), membertest.New("a", "b")
	machines := map[member.Name]*machine{
		"a": startMachine(t, "a", "192.0.2.1/24", client, all, view, s), "b": startMachine(t, "b", "192.0.2.2/24", client, all, view, s),
	}
	all.Start(t.Context().Done())
	first := machines[owner.Choose(address, []member.Name{"a", "b"})]
	second := machines["a"]
	if first == second {
		second = machines["b"]
	}
	t.Logf("found after %v", first.find(t, client, 10*time.Second))

	first.stop()
	if err := <-first.ended; err != nil {
		t.Fatal(err)
	}
	view.SetState(first.name, member.Stopped)
	t.Logf("%s has it %v after %s stopped", second.name, second.find(t, client, 10*time.Second), first.name)

	second.stop()
	if err := <-second.ended; err != nil {
		t.Fatal(err)
	}
	if n := s.Local().Count("/skein/address-owners/", ""); n != 0 {
		t.Errorf("%d records are left after both have stopped", n)
	}
}
