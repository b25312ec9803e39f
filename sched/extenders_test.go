package sched_test

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/tools/events"
	extenderv1 "k8s.io/kube-scheduler/extender/v1"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/role"
	"skein.dev/skein/sched"
)

// newExtender serves an extender over TLS that refuses the node big and likes the node small.
func newExtender(t *testing.T) *httptest.Server {
	t.Helper()
	mux := http.NewServeMux()
	answer := func(verb string, of func(extenderv1.ExtenderArgs) any) {
		mux.HandleFunc("POST /"+verb, func(w http.ResponseWriter, r *http.Request) {
			var args extenderv1.ExtenderArgs
			if err := json.NewDecoder(r.Body).Decode(&args); err != nil {
				t.Error(err)
			}
			_ = json.NewEncoder(w).Encode(of(args))
		})
	}
	answer("filter", func(args extenderv1.ExtenderArgs) any {
		kept := &corev1.NodeList{Items: []corev1.Node{*node("invented", "99")}}
		for _, n := range args.Nodes.Items {
			if n.Name != "big" {
				kept.Items = append(kept.Items, n)
			}
		}
		return extenderv1.ExtenderFilterResult{Nodes: kept}
	})
	answer("none", func(args extenderv1.ExtenderArgs) any {
		failed := extenderv1.FailedNodesMap{}
		for _, name := range *args.NodeNames {
			failed[name] = "no licence"
		}
		return extenderv1.ExtenderFilterResult{FailedNodes: failed}
	})
	answer("score", func(extenderv1.ExtenderArgs) any { return extenderv1.HostPriorityList{{Host: "small", Score: 10}} })
	answer("bind", func(extenderv1.ExtenderArgs) any { return extenderv1.ExtenderBindingResult{Error: "not today"} })
	answer("pretend", func(extenderv1.ExtenderArgs) any { return extenderv1.ExtenderBindingResult{} })
	mux.HandleFunc("POST /hang", func(http.ResponseWriter, *http.Request) { <-t.Context().Done() })
	server := httptest.NewTLSServer(mux)
	t.Cleanup(server.Close)
	return server
}

func TestExtendersHaveTheirSay(t *testing.T) {
	server := newExtender(t)
	ca, err := json.Marshal(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	if err != nil {
		t.Fatal(err)
	}
	const devices = "managedResources: [{name: example.com/device, ignoredByScheduler: true}]"
	for _, row := range []struct{ rule, fields, resource, want string }{
		{"a refused node is out, an invented one is not in", "filterVerb: filter", "", "to medium"},
		{"its reasons reach the user", "filterVerb: none, nodeCacheCapable: true", "", "3 no licence"},
		{"its scores count", "prioritizeVerb: score, weight: 1", "", "to small"},
		{"it binds", "bindVerb: bind", "", "bind: not today"},
		{"its word that it has bound is checked", "bindVerb: pretend", "", "but the pod has no node"},
		{"one that hangs keeps the pod waiting", "filterVerb: hang, httpTimeout: 50ms", "", "deadline exceeded"},
		{"unless it may be ignored", "filterVerb: missing, ignorable: true", "", "to big"},
		{"it is not asked about other pods", "filterVerb: filter, " + devices, "", "to big"},
		{"no node need offer its resource", "filterVerb: filter, " + devices, "example.com/device", "to medium"},
	} {
		t.Run(row.rule, func(t *testing.T) {
			p := pod("web", "1")
			if row.resource != "" {
				p.Spec.Containers[0].Resources.Requests[corev1.ResourceName(row.resource)] = resource.MustParse("1")
			}
			client := fake.NewClientset(p, node("small", "2"), node("medium", "4"), node("big", "16"), schedulerConfigMap(fmt.Sprintf(
				"{apiVersion: kubescheduler.config.k8s.io/v1, kind: KubeSchedulerConfiguration, extenders: [{urlPrefix: %q, tlsConfig: {caData: %s}, %s}]}",
				server.URL, ca, row.fields)))
			factory, recorder := informers.NewSharedInformerFactory(client, 0), events.NewFakeRecorder(100)
			s, err := sched.New(sched.Config{ConfigMaps: factory.Core().V1().ConfigMaps().Informer(), Kit: component.Kit{
				Client: client, Informers: factory, Recorder: recorder, Log: slog.New(slog.DiscardHandler),
			}})
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			var running sync.WaitGroup
			defer func() { cancel(); running.Wait(); factory.Shutdown() }()
			factory.Start(ctx.Done())
			running.Go(func() { _ = s.Run(ctx, role.Fence{Role: role.Scheduler, Epoch: 1}, nil) })
			select {
			case got := <-recorder.Events:
				if !strings.Contains(got, row.want) {
					t.Errorf("got the event %q, want one with %q", got, row.want)
				}
			case <-ctx.Done():
				t.Error("no event")
			}
		})
	}
}
