package merge_test

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	mcs "sigs.k8s.io/mcs-api/pkg/apis/v1beta1"

	"skein.dev/skein/clusterset/merge"
)

var (
	key  = types.NamespacedName{Namespace: "shop", Name: "db"}
	v4   = []corev1.IPFamily{corev1.IPv4Protocol}
	dual = []corev1.IPFamily{corev1.IPv4Protocol, corev1.IPv6Protocol}
	pods = []netip.Prefix{netip.MustParsePrefix("10.244.0.0/16")}
)

// newExport returns an export of one port 5432 with one pod, in a zone of the cluster's name. East's is the oldest.
func newExport(cluster, port string) merge.Export {
	return merge.Export{
		Cluster: cluster, Created: time.Unix(int64(cluster[0]), 0),
		Spec: mcs.ServiceImportSpec{Type: mcs.ClusterSetIP, IPFamilies: v4, Ports: []mcs.ServicePort{{Name: port, Port: 5432}}},
		Slices: []merge.Slice{{
			Name: "db", AddressType: discoveryv1.AddressTypeIPv4, Ports: []discoveryv1.EndpointPort{{Name: &port, Port: new(int32(5432))}},
			Endpoints: []discoveryv1.Endpoint{{Addresses: []string{"10.244.0.2"}, Zone: &cluster}},
		}},
	}
}

func TestAPortThatCollidesIsNotTheImportsAndStaysOpen(t *testing.T) {
	m := merge.Merge([]merge.Export{newExport("west", "pg"), newExport("east", "sql")})
	if len(m.Spec.Ports) != 1 || m.Spec.Ports[0].Name != "sql" || !slices.Contains(m.Conflicts, mcs.ServiceExportReasonPortConflict) {
		t.Fatalf("ports %v, conflicts %v", m.Spec.Ports, m.Conflicts)
	}
	west := m.DeriveSlices(key, v4)[1].Ports
	if len(west) != 1 || *west[0].Port != 5432 || *west[0].Name == "sql" {
		t.Errorf("west's ports are %v", west)
	}
}

func TestAnImportKeepsItsPrimaryFamily(t *testing.T) {
	e := newExport("east", "sql")
	e.Spec.IPFamilies = []corev1.IPFamily{corev1.IPv6Protocol, corev1.IPv4Protocol}
	got := merge.Merge([]merge.Export{e}).DeriveService(key, dual, &corev1.Service{Spec: corev1.ServiceSpec{IPFamilies: v4}})
	if !slices.Equal(got.Spec.IPFamilies, dual) {
		t.Errorf("got %v, want %v", got.Spec.IPFamilies, dual)
	}
}

func TestEndpointsOfAFamilyThatTheClusterLacksAreLeftOut(t *testing.T) {
	if got := merge.Merge([]merge.Export{newExport("east", "sql")}).DeriveSlices(key, dual[1:]); len(got) != 0 {
		t.Errorf("got %v", got)
	}
}

func TestTheOldestTrafficDistributionHoldsForAllClusters(t *testing.T) {
	east := newExport("east", "sql")
	east.Spec.TrafficDistribution = new(corev1.ServiceTrafficDistributionPreferSameNode)
	got := merge.Merge([]merge.Export{east, newExport("west", "sql")}).DeriveSlices(key, v4)[1].Endpoints[0].Hints
	want := &discoveryv1.EndpointHints{ForZones: []discoveryv1.ForZone{{Name: "west"}}, ForNodes: []discoveryv1.ForNode{{Name: "west.clusterset.invalid"}}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestInvalidLabelsAreReportedAndDoNotBlockTheImport(t *testing.T) {
	e := newExport("east", "sql")
	e.Labels = map[string]string{"team": "a b"}
	if got := merge.Merge([]merge.Export{e}).DeriveImport(key, nil).Labels; len(got) != 1 {
		t.Errorf("the import has the labels %v", got)
	}
	if got := e.DescribeReadiness(pods); got.Status != metav1.ConditionFalse || !strings.Contains(got.Message, "spec.exportedLabels") {
		t.Errorf("got %v", got)
	}
}

func TestALinkedMeshCannotNameEndpointsOutsideOfItsPods(t *testing.T) {
	e := newExport("east", "sql")
	e.Slices[0].Endpoints = []discoveryv1.Endpoint{{Addresses: []string{"169.254.169.254"}}, {Addresses: []string{"10.244.0.2"}, NodeName: new("p1")}}
	if diff := cmp.Diff([]discoveryv1.Endpoint{{Addresses: []string{"10.244.0.2"}}}, e.Distrust("east", pods).Slices[0].Endpoints); diff != "" {
		t.Error(diff)
	}
}
