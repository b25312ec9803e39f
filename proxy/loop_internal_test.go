package proxy

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/member/membertest"
	"skein.dev/skein/network/lb/lbtest"
)

func TestAMachineThatJoinsOrDiesHasOnlyItsServicesRendered(t *testing.T) {
	for _, size := range []int{10, 10000} {
		factory, view := informers.NewSharedInformerFactory(fake.NewClientset(), 0), &membertest.View{}
		p, err := New(Config{Kit: component.Kit{Peer: "own", Informers: factory}, Backend: (&lbtest.Kernel{}).Open(t), View: view})
		for i := 0; i < size && err == nil; i++ {
			name := fmt.Sprint("n", i)
			meta := metav1.ObjectMeta{Namespace: "shop", Name: name, Labels: map[string]string{discoveryv1.LabelServiceName: name}}
			err = errors.Join(factory.Core().V1().Services().Informer().GetStore().Add(&corev1.Service{ObjectMeta: meta}),
				p.slices.Add(&discoveryv1.EndpointSlice{ObjectMeta: meta, Endpoints: []discoveryv1.Endpoint{{NodeName: &name}}}))
		}
		if err != nil {
			t.Fatal(err)
		}
		l := newSyncLoop(p)
		l.peerState = l.readPeerState()
		view.Set(member.Peer{Name: "n3", State: member.Dead, Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.3")}})
		l.setPeerState(l.readPeerState())
		if got := slices.Sorted(maps.Keys(l.dirty.Take())); !slices.Equal(got, []string{hostPortsKey, "shop/n3"}) {
			t.Errorf("of %d services %d are rendered again", size, len(got)-1)
		}
	}
}
