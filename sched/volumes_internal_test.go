package sched

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/tools/cache"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
)

// diskAndClaim are an available volume of 10 GiB and a claim that it fits.
func diskAndClaim() (*corev1.PersistentVolume, *corev1.PersistentVolumeClaim) {
	disk, claim := &corev1.PersistentVolume{}, &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "team", Name: "data", UID: "data"}}
	disk.Labels = map[string]string{"tier": "fast"}
	disk.Spec.StorageClassName, claim.Spec.StorageClassName = "local", new("local")
	disk.Spec.Capacity = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("10Gi")}
	disk.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce, corev1.ReadOnlyMany}
	disk.Status.Phase = corev1.VolumeAvailable
	claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("10Gi")}
	return disk, claim
}

func TestVolumeFitsAClaim(t *testing.T) {
	block := corev1.PersistentVolumeBlock
	for _, row := range []struct {
		when   string
		change func(*corev1.PersistentVolume, *corev1.PersistentVolumeClaim)
		want   bool
	}{
		{"it is of the class, available and large enough", func(*corev1.PersistentVolume, *corev1.PersistentVolumeClaim) {}, true},
		{"but not one of another class", func(v *corev1.PersistentVolume, _ *corev1.PersistentVolumeClaim) { v.Spec.StorageClassName = "other" }, false},
		{"but not one that is being deleted", func(v *corev1.PersistentVolume, _ *corev1.PersistentVolumeClaim) {
			v.DeletionTimestamp = &metav1.Time{}
		}, false},
		{"but not a smaller one", func(_ *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) {
			c.Spec.Resources.Requests[corev1.ResourceStorage] = resource.MustParse("11Gi")
		}, false},
		{"but not one that was released by another claim", func(v *corev1.PersistentVolume, _ *corev1.PersistentVolumeClaim) {
			v.Status.Phase = corev1.VolumeReleased
		}, false},
		{"but not a file system for a claim of a block device", func(_ *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) { c.Spec.VolumeMode = &block }, false},
		{"if it allows all modes of the claim", func(_ *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) {
			c.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadOnlyMany, corev1.ReadWriteOnce}
		}, true},
		{"but not if it lacks one of them", func(_ *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) {
			c.Spec.AccessModes = append(c.Spec.AccessModes, corev1.ReadWriteMany)
		}, false},
		{"if the claim selects it", func(_ *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) {
			c.Spec.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{"tier": "fast"}}
		}, true},
		{"but not if the claim selects others", func(_ *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) {
			c.Spec.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{"tier": "slow"}}
		}, false},
		{"if an administrator reserved it by name, whatever its size", func(v *corev1.PersistentVolume, _ *corev1.PersistentVolumeClaim) {
			v.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "team", Name: "data"}
			v.Spec.Capacity = nil
		}, true},
		{"but not if it is reserved for a claim of another namespace", func(v *corev1.PersistentVolume, _ *corev1.PersistentVolumeClaim) {
			v.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "other", Name: "data"}
		}, false},
		{"but not if it belongs to a deleted claim of the same name", func(v *corev1.PersistentVolume, _ *corev1.PersistentVolumeClaim) {
			v.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "team", Name: "data", UID: "older"}
		}, false},
	} {
		t.Run(row.when, func(t *testing.T) {
			v, c := diskAndClaim()
			row.change(v, c)
			if got := volumeFitsClaim(v, c); got != row.want {
				t.Errorf("fits: %v, want %v", got, row.want)
			}
		})
	}
}

func TestClassProvisionsOnlyInItsTopologies(t *testing.T) {
	in := func(zone string) *corev1.Node {
		return &corev1.Node{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{corev1.LabelTopologyZone: zone, "rack": "r1"}}}
	}
	zones := func(values ...string) corev1.TopologySelectorLabelRequirement {
		return corev1.TopologySelectorLabelRequirement{Key: corev1.LabelTopologyZone, Values: values}
	}
	racks := func(values ...string) corev1.TopologySelectorLabelRequirement {
		return corev1.TopologySelectorLabelRequirement{Key: "rack", Values: values}
	}
	type term = []corev1.TopologySelectorLabelRequirement
	for _, row := range []struct {
		name  string
		terms []term
		want  string // the zones among a, b and c in which it does
	}{
		{"without topologies everywhere", nil, "abc"},
		{"in any zone of a term", []term{{zones("a", "b")}}, "ab"},
		{"by any of several terms", []term{{zones("a")}, {zones("c")}}, "ac"},
		{"but by all requirements of one", []term{{zones("a"), racks("r2")}, {zones("b"), racks("r1")}}, "b"},
	} {
		t.Run(row.name, func(t *testing.T) {
			class, got := &storagev1.StorageClass{}, ""
			for _, requirements := range row.terms {
				class.AllowedTopologies = append(class.AllowedTopologies, corev1.TopologySelectorTerm{MatchLabelExpressions: requirements})
			}
			allowed := allowedTopology(class)
			for _, zone := range []string{"a", "b", "c"} {
				if allowed == nil || allowed.Match(in(zone)) {
					got += zone
				}
			}
			if got != row.want {
				t.Errorf("in the zones %q, want %q", got, row.want)
			}
		})
	}
}

func TestVolumeOfSeveralZonesNamesThemAll(t *testing.T) {
	v := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{
		corev1.LabelTopologyZone: "a__b", corev1.LabelTopologyRegion: "r", "other": "x",
	}}}
	got := map[string][]string{}
	for _, z := range volumeZones(v) {
		got[z.Key] = z.Values
	}
	if len(got) != 2 || len(got[corev1.LabelTopologyZone]) != 2 || got[corev1.LabelTopologyRegion][0] != "r" {
		t.Errorf("zones %v", got)
	}
}

func TestVolumeWithoutNodeAffinityIsReachedFromEverywhere(t *testing.T) {
	v := &corev1.PersistentVolume{}
	if got, err := requiredNodeAffinity(v); got != nil || err != nil {
		t.Errorf("got %v, %v", got, err)
	}
	v.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
		MatchExpressions: []corev1.NodeSelectorRequirement{{Key: "a", Operator: "Around", Values: []string{"b"}}},
	}}}}
	var got *nodeaffinity.NodeSelector
	var err error
	if got, err = requiredNodeAffinity(v); err == nil {
		t.Errorf("an operator that does not exist is accepted: %v", got)
	}
}

func TestOnlyNodesWithEnoughSpaceGetAVolume(t *testing.T) {
	f := informers.NewSharedInformerFactory(fake.NewClientset(), 0).Storage().V1()
	s := &Scheduler{volumes: &volumeSource{drivers: f.CSIDrivers().Lister(), capacities: f.CSIStorageCapacities().Lister()}}
	put := func(i cache.SharedIndexInformer, obj any) {
		t.Helper()
		if err := i.GetIndexer().Add(obj); err != nil {
			t.Fatal(err)
		}
	}
	_, claim := diskAndClaim() // 10 GiB
	class := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "local"}, Provisioner: "disks"}
	if _, known := s.nodesWithCapacity(claim, class); known {
		t.Error("a driver that says nothing of its space was believed to have none")
	}
	put(f.CSIDrivers().Informer(), &storagev1.CSIDriver{ObjectMeta: metav1.ObjectMeta{Name: "disks"}, Spec: storagev1.CSIDriverSpec{StorageCapacity: new(true)}})
	for node, size := range map[string]string{"small": "9Gi", "large": "10Gi"} {
		q := resource.MustParse(size)
		put(f.CSIStorageCapacities().Informer(), &storagev1.CSIStorageCapacity{
			ObjectMeta: metav1.ObjectMeta{Namespace: "kube-system", Name: node}, StorageClassName: "local", Capacity: &q,
			NodeTopology: &metav1.LabelSelector{MatchLabels: map[string]string{"node": node}},
		})
	}
	space, known := s.nodesWithCapacity(claim, class)
	if !known || len(space) != 1 || !space[0].Nodes.Matches(labels.Set{"node": "large"}) {
		t.Errorf("space: %v, known %v", space, known)
	}
}
