package ingress_test

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"

	"skein.dev/skein/api/member"
)

func TestARequestEndsWithTheMachineOfItsPod(t *testing.T) {
	begun, ended := make(chan struct{}), make(chan struct{})
	silent := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		begun <- struct{}{}
		<-ended
	}))
	t.Cleanup(func() { close(ended); silent.Close() })
	lost := newPods("lost", silent.Listener.Addr().String())
	web := newPods("web", silent.Listener.Addr().String(), startPod(t))
	for _, o := range append(lost, web[1]) {
		if slice, ok := o.(*discoveryv1.EndpointSlice); ok {
			slice.Endpoints[0].NodeName = new("n2")
		}
	}
	m := startMachine(t, append(append(lost, web...), newIngress("lost", "lost.example", "/", "lost"), newIngress("web", "web.example", "/", "web"))...)
	answer := make(chan int, 1)
	go func() {
		for {
			if code, _ := m.ask(t, "http://lost.example/", nil); code != 0 && code != http.StatusNotFound { // else it is about to serve
				answer <- code
				return
			}
		}
	}()
	<-begun
	m.view.SetState("n2", member.Dead)
	select {
	case code := <-answer:
		if code != http.StatusBadGateway {
			t.Errorf("got %d, want %d", code, http.StatusBadGateway)
		}
	case <-time.After(20 * time.Second):
		t.Error("the request waits for a machine that has died")
	}
	for range 10 { // half of them would meet that machine first
		if code, text := m.ask(t, "http://web.example/", nil); code != http.StatusOK {
			t.Fatalf("with a pod on another machine: %d %s", code, text)
		}
	}
}

func TestPodsOfASuspectMachineAreAskedLast(t *testing.T) {
	doubtful := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusAccepted) }))
	t.Cleanup(doubtful.Close)
	all := append(newPods("alone", doubtful.Listener.Addr().String()), newPods("web", doubtful.Listener.Addr().String(), startPod(t))...)
	for _, o := range []any{all[1], all[3]} {
		o.(*discoveryv1.EndpointSlice).Endpoints[0].NodeName = new("n2")
	}
	m := startMachine(t, append(all, newIngress("alone", "alone.example", "/", "alone"), newIngress("web", "web.example", "/", "web"))...)
	m.view.SetState("n2", member.Suspect)
	for inARow, end := 0, time.Now().Add(20*time.Second); inARow < 30; inARow++ {
		if code, _ := m.ask(t, "http://web.example/", nil); code != http.StatusOK {
			inARow = 0
		}
		if time.Now().After(end) {
			t.Fatal("requests still go to the suspect machine")
		}
	}
	if code, text := m.ask(t, "http://alone.example/", nil); code != http.StatusAccepted {
		t.Errorf("without another pod: %d %s", code, text)
	}
}
