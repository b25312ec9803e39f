package ingress_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/status"
	"skein.dev/skein/ingress/feed"
)

const oneGateway = `
Gateway ns/gw: {gatewayClassName: skein, listeners: [{name: http, port: 80, protocol: HTTP}]}`

func TestAnObjectThatDoesNotFitItsTypeStopsNoGateway(t *testing.T) {
	t.Parallel()
	m := newMesh(t, onePeer, oneGateway)
	if err := m.dynamic.Tracker().Create(gatewayAPI.WithResource("httproutes"), &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": gatewayAPI.String(), "kind": "HTTPRoute", "metadata": map[string]any{"namespace": "ns", "name": "odd"}, "spec": "text",
	}}, "ns"); err != nil {
		t.Fatal(err)
	}
	m.startPeer(t, "n1")
	m.findSlice(t, "ns/gw-skein", "n1")
}

func TestTheNextPeerWritesForOneWhoseIngressFails(t *testing.T) {
	t.Parallel()
	m := newMesh(t, []member.Name{"n1", "n2"}, oneGateway)
	first, err := m.client.CoreV1().Nodes().Get(t.Context(), "n1", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	first.Status.Conditions = append(first.Status.Conditions, corev1.NodeCondition{Type: status.PartsFailing, Status: corev1.ConditionTrue, Message: "dns: a; ingress: b"})
	if _, err := m.client.CoreV1().Nodes().UpdateStatus(t.Context(), first, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	m.startPeer(t, "n2")
	m.findSlice(t, "ns/gw-skein", "n2")
}

func TestTheEndpointsOfANamespaceAreBounded(t *testing.T) {
	t.Parallel()
	var objects []runtime.Object
	for _, name := range []string{"a", "b"} {
		pods := newPods(name, "192.0.2.9:80")
		slice := pods[1].(*discoveryv1.EndpointSlice)
		for len(slice.Endpoints) < 50_000 {
			slice.Endpoints = append(slice.Endpoints, slice.Endpoints[0])
		}
		objects = append(objects, pods[0], slice, newIngress(name, name+".example", "/", name))
	}
	m, first := newMachine(objects...), make(chan feed.Order, 1)
	m.inPlace = func(ctx context.Context, _ int32, channel *os.File) bool {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(t.Context(), cancel)()
		takeFirstOrder(ctx, t, channel, first)
		return true
	}
	m.start(t)
	o := <-first
	if a, b := o.Backends[0].Value, o.Backends[1].Value; len(a.All)+len(b.All) != 50_000 || a.Refused+b.Refused != feed.ErrTooMany {
		t.Errorf("the backends have %d and %d endpoints", len(a.All), len(b.All))
	}
}

func TestADataPlaneMaySendNoLargeReceipt(t *testing.T) {
	t.Parallel()
	ours, file, err := feed.NewChannel()
	if err != nil {
		t.Fatal(err)
	}
	defer ours.Close()
	theirs, err := feed.OpenChannel(file)
	if err != nil {
		t.Fatal(err)
	}
	defer theirs.Close()
	go func() {
		for range 2 {
			_ = theirs.Send(feed.Metrics{Families: make([]byte, 100<<10)})
		}
	}()
	if _, err := ours.Receive(&feed.Metrics{}); err != nil {
		t.Error(err)
	}
	if _, err := ours.Receive(&feed.Receipt{}); err == nil {
		t.Error("it is taken")
	}
}

func TestMetricsOfTooManyPartsAreLeftOut(t *testing.T) {
	t.Parallel()
	var answer feed.Metrics
	for name, buckets := range map[string]int{"skein_ingress_small": 1, "skein_ingress_large": 500_000} {
		field := func(number protowire.Number, value []byte) []byte {
			return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), value)
		}
		histogram := append([]byte{1 << 3, 7}, bytes.Repeat(field(3, nil), buckets)...) // of 7 samples
		family := append(field(1, []byte(name)), 3<<3, 4)                               // of that type
		answer.Families = protowire.AppendBytes(answer.Families, append(family, field(4, field(7, histogram))...))
	}
	m := newMachine(newIngress("web", "", "/", "web"))
	m.inPlace = func(_ context.Context, _ int32, channel *os.File) bool {
		orders, err := feed.OpenChannel(channel)
		for err == nil {
			var o feed.Order
			var files []*os.File
			files, err = orders.Receive(&o)
			for _, f := range files {
				_ = f.Close()
			}
			if o.Gather {
				_ = orders.Send(answer)
			} else {
				_ = orders.Send(feed.Receipt{})
			}
		}
		orders.Close()
		return true
	}
	m.start(t)
	eventually(t, func() error {
		if got := strings.Join(listMetrics(t, m.metrics, "skein_ingress_"), ", "); got != "7" {
			return fmt.Errorf("the histograms have %q samples, want only one of 7", got)
		}
		return nil
	})
}
