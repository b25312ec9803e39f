package ingress_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// listRequests returns how many requests were counted, by their labels.
func (m *machine) listRequests(t *testing.T) (out []string) {
	t.Helper()
	r := prometheus.NewPedanticRegistry()
	r.MustRegister(m.metrics)
	all, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, family := range all {
		for _, figure := range family.Metric {
			line := fmt.Sprint(figure.GetCounter().GetValue() + float64(figure.GetHistogram().GetSampleCount()))
			for _, l := range figure.Label {
				line += " " + l.GetValue()
			}
			out = append(out, line)
		}
	}
	return out
}

func TestRequestsAreCountedByIngress(t *testing.T) {
	m := startMachine(t, append(append(newPods("web", startPod(t)), newPods("none")...), newIngress("site", "site.example", "/", "web"), newIngress("empty", "empty.example", "/", "none"))...)
	m.becomes(t, "http://site.example/", 200, "site.example/ body for 127.0.0.1 upgrade=")
	m.ask(t, "http://site.example/", nil)
	m.ask(t, "http://empty.example/", nil)
	m.ask(t, "http://unknown.example/", nil)
	becomes := func(want ...string) {
		t.Helper()
		var got []string
		for range 300 {
			if got = m.listRequests(t); slices.Equal(got, want) {
				return
			}
			<-time.After(10 * time.Millisecond)
		}
		t.Fatalf("counted are %q, want %q", got, want)
	}
	becomes("1 empty ns none", "2 site ns web", "1 empty ns none 5xx", "2 site ns web 2xx")
	if err := m.client.NetworkingV1().Ingresses("ns").Delete(t.Context(), "empty", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	becomes("2 site ns web", "2 site ns web 2xx")
}
