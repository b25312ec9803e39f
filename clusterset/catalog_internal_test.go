package clusterset

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/events"
	mcs "sigs.k8s.io/mcs-api/pkg/apis/v1beta1"

	api "skein.dev/skein/api/clusterset"
	"skein.dev/skein/api/component"
	"skein.dev/skein/clusterset/merge"
	"skein.dev/skein/clusterset/tunnel"
)

// newTestImporter returns that of east, and what it knows of west.
func newTestImporter() (*Importer, *remote) {
	m := (&Links{source: &source{deployments: cache.NewSharedIndexInformer(nil, nil, 0, nil)}, cfg: Config{Kit: component.Kit{Log: slog.New(slog.DiscardHandler), Recorder: &events.FakeRecorder{}}}}).NewImporter()
	west := newRemote(link{Name: "west", Ranges: []netip.Prefix{netip.MustParsePrefix("10.245.0.0/16")}})
	m.name, m.remotes, m.missing = "east", map[string]*remote{"west": west}, map[types.NamespacedName]map[string]time.Time{}
	return m, west
}

func sendCatalog(t *testing.T, write func(*catalogWriter)) (*remote, error) {
	t.Helper()
	var stream bytes.Buffer
	w := &catalogWriter{Writer: bufio.NewWriter(&stream), sent: map[item][32]byte{}, used: newBudget()}
	write(w)
	w.writeEntry(entry{Complete: true, Current: true})
	if err := w.Flush(); err != nil {
		t.Fatal(err)
	}
	m, west := newTestImporter()
	return west, m.readCatalog(t.Context(), west, &stream, func(bool) {})
}

func nameItem(k kind, namespace string, number int) item {
	return item{k, types.NamespacedName{Namespace: namespace, Name: fmt.Sprint("n", number)}}
}

func TestOneNamespaceDoesNotCrowdOutTheOthers(t *testing.T) {
	west, err := sendCatalog(t, func(w *catalogWriter) {
		for i := range maxEntries + 1 {
			w.writeChanged(entry{item: nameItem(deploymentKind, "greedy", i), Workload: &workload{}})
		}
		w.writeChanged(entry{item: nameItem(serviceKind, "modest", 0), Export: &merge.Export{}})
	})
	if _, ok := west.entries[nameItem(serviceKind, "modest", 0)]; !ok || !errors.Is(err, io.EOF) {
		t.Errorf("of %d entries the other namespace's is there: %v; the catalog ends with %v", len(west.entries), ok, err)
	}
}

func TestAnEntryThatWouldFillMemoryOrStoreIsRefused(t *testing.T) {
	slice := `{"name":"a","addressType":"IPv4","endpoints":[{"addresses":["10.245.0.1"]}]}`
	for what, text := range map[string]string{
		"containers": `"kind":"Deployment","workload":{"original":{"spec":{"template":{"spec":{"containers":[null` + strings.Repeat(",null", 100000) + `]}}}}}`,
		"records":    `"kind":"Service","export":{"slices":[{"ports":[{}` + strings.Repeat(",{}", 5000) + `],"endpoints":[{"addresses":["10.245.0.1"` + strings.Repeat(`,"10.245.0.1"`, 99) + `]}]}]}`,
		"slices":     `"kind":"Service","export":{"slices":[` + slice + strings.Repeat(","+slice, 3000) + `]}`,
	} {
		_, err := sendCatalog(t, func(w *catalogWriter) {
			w.writeEntry(json.RawMessage(`{"key":{"Namespace":"a","Name":"b"},` + text + `}`))
		})
		if !errors.Is(err, errCatalogTooLarge) {
			t.Errorf("many %s: %v", what, err)
		}
	}
}

func TestAnEntryThatGrowsTooLargeIsWithheldAndNotGone(t *testing.T) {
	i := nameItem(serviceKind, "shop", 0)
	west, _ := sendCatalog(t, func(w *catalogWriter) {
		w.writeChanged(entry{item: i, Export: &merge.Export{}})
		w.writeChanged(entry{item: i, Export: &merge.Export{Slices: make([]merge.Slice, 3000)}})
	})
	v, _ := (&Importer{remotes: map[string]*remote{"west": west}}).viewItem(i)
	if len(v.entries) > 0 || v.remotes["west"].current {
		t.Errorf("west is believed to have %d exports", len(v.entries))
	}
}

func TestANewStreamMayBeSlowAndEndsNoHandover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, west := newTestImporter()
		d := newSpread("west")
		d.Labels = map[string]string{api.OriginLabel: "west"}
		if err := m.links.source.deployments.GetStore().Add(d); err != nil {
			t.Fatal(err)
		}
		from, to := io.Pipe()
		defer to.Close()
		go func() { _ = m.readCatalog(t.Context(), west, from, func(bool) {}) }()
		for i := range 10 {
			time.Sleep(time.Second)
			_ = tunnel.WriteMessage(to, entry{item: nameItem(serviceKind, "shop", i), Export: &merge.Export{}})
		}
		if synctest.Wait(); time.Now().After(west.trustedUntil) {
			t.Error("west is overdue while its entries come")
		}
		_ = tunnel.WriteMessage(to, entry{Complete: true, Current: true})
		for _, want := range []bool{false, true} {
			time.Sleep(maxHandover - time.Second)
			if v, _ := m.viewItem(item{deploymentKind, keyOf(d)}); v.remotes["west"].current != want {
				t.Errorf("the copy may be deleted: %v, want %v", !want, want)
			}
		}
	})
}

func TestOnlyPodsOfTheLinkedMeshAreItsEndpoints(t *testing.T) {
	i, export := nameItem(serviceKind, "shop", 0), &merge.Export{Spec: mcs.ServiceImportSpec{Ports: make([]mcs.ServicePort, 2*merge.MaxPorts)}}
	for _, address := range []string{"10.245.0.7", "10.244.0.7", "169.254.169.254"} {
		export.Slices = append(export.Slices, merge.Slice{Name: address, Endpoints: []discoveryv1.Endpoint{{Addresses: []string{address}, NodeName: new("p1")}}})
	}
	west, _ := sendCatalog(t, func(w *catalogWriter) { w.writeChanged(entry{item: i, Export: export}) })
	got := west.entries[i].Export
	if len(got.Slices) != 1 || got.Slices[0].Name != "10.245.0.7" || got.Slices[0].Endpoints[0].NodeName != nil || len(got.Spec.Ports) != merge.MaxPorts {
		t.Errorf("%d ports and the slices %+v are believed", len(got.Spec.Ports), got.Slices)
	}
}

func newSpread(clusters string) *appsv1.Deployment {
	return &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web", Generation: 1, Annotations: map[string]string{api.ClustersAnnotation: clusters}},
		Spec:       appsv1.DeploymentSpec{Replicas: new(int32(6))},
	}
}

func TestAShareIsTakenOverLateAndGivenBackWithCare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, west := newTestImporter()
		d := newSpread("east=2,west=1")
		if _, known := m.FindShare(d); known {
			t.Error("the share is known before west was read")
		}
		counts := api.Counts{Replicas: 2, Updated: 2, Ready: 2, Available: 2}
		catalog := map[item]entry{{deploymentKind, keyOf(d)}: {Workload: &workload{Origin: "east", Generation: 1, Counts: counts}}}
		for _, step := range []struct {
			what    string
			entries map[item]entry
			current bool
			after   time.Duration
			want    api.Share
		}{
			{"elects a leader as this peer gets the role", catalog, false, time.Second, api.Share{Replicas: 4, Elsewhere: counts, Unsettled: true, Recheck: takeoverAfter - time.Second}},
			{"may just have come back", catalog, true, 0, api.Share{Replicas: 4, Elsewhere: counts, Unsettled: true, Recheck: settleAfter - time.Second}},
			{"is well", catalog, true, time.Hour, api.Share{Replicas: 4, Elsewhere: counts}},
			{"withholds it", map[item]entry{{deploymentKind, keyOf(d)}: {Withheld: true}}, true, time.Hour, api.Share{Replicas: 4, Unsettled: true}},
			{"has just gone", nil, false, 0, api.Share{Replicas: 4, Recheck: takeoverAfter}},
			{"stays away", nil, false, time.Minute, api.Share{Replicas: 6}},
			{"is back", catalog, true, 0, api.Share{Replicas: 4, Elsewhere: counts, Unsettled: true, Recheck: settleAfter}},
			{"has settled", catalog, true, settleAfter, api.Share{Replicas: 4, Elsewhere: counts}},
		} {
			west.setCatalog(step.entries, step.current)
			time.Sleep(step.after)
			if got, _ := m.FindShare(d); got != step.want {
				t.Errorf("west %s: %+v, want %+v", step.what, got, step.want)
			}
		}
	})
}

func TestAClusterThatIsNamedNoMoreKeepsItsCopyUntilTheOthersAreAvailable(t *testing.T) {
	newStore := func() cache.SharedIndexInformer {
		return cache.NewSharedIndexInformer(nil, nil, 0, cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc})
	}
	s, d := &source{deployments: newStore(), replicaSets: newStore()}, newSpread("east")
	if err := s.deployments.GetStore().Add(d); err != nil {
		t.Fatal(err)
	}
	if s.findWorkload(keyOf(d), "east", "north", false) != nil {
		t.Error("a cluster that was never named is told")
	}
	d.Annotations = nil
	if w := s.findWorkload(keyOf(d), "east", "west", true); w == nil || w.Original.Annotations[api.ClustersAnnotation] != "east" {
		t.Errorf("while no pod is available west is told %+v", w)
	}
	d.Status = appsv1.DeploymentStatus{ObservedGeneration: 1, AvailableReplicas: 6}
	if s.findWorkload(keyOf(d), "east", "west", true) != nil {
		t.Error("west is still told when all are available")
	}
}

func TestALinkNeedsANameAndRangesOfItsOwn(t *testing.T) {
	ranges := func(text string) []netip.Prefix { return []netip.Prefix{netip.MustParsePrefix(text)} }
	for _, row := range []struct{ name, pods, want string }{
		{"north", "10.246.0.0/16", ""},
		{"east", "10.246.0.0/16", "the name of this cluster"},
		{"west", "10.246.0.0/16", "a link with that name already exists"},
		{"north", "10.244.8.0/24", "overlaps 10.244.0.0/16 in this cluster"},
		{"north", "10.245.0.0/20", "overlaps that of west"},
		{"north", "0.0.0.0/0", "not a valid pod CIDR"},
		{"north", "169.0.0.0/8", "not a valid pod CIDR"},
		{"north", "169.254.0.0/16", "not a valid pod CIDR"},
	} {
		r := &record{Name: "east", Links: []link{{Name: "west", RemoteKey: makeSecret(), Ranges: ranges("10.245.0.0/16")}}}
		err := r.addLink(newLink(row.name, ranges(row.pods), false), ranges("10.244.0.0/16"))
		if (err == nil) != (row.want == "") || err != nil && !strings.Contains(err.Error(), row.want) {
			t.Errorf("%s with %s: %v, want %q", row.name, row.pods, err, row.want)
		}
	}
	r := &record{Incarnation: "old", Links: []link{{RemoteKey: makeSecret()}}}
	if len(r.listInForce([]string{"restored"})) != 0 || len(r.listInForce([]string{"recovered", "old"})) != 1 {
		t.Error("a link must rest in a mesh that is restored, and go on in one that is recovered")
	}
}
