package localdisk

import (
	"maps"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"
	storagelisters "k8s.io/client-go/listers/storage/v1"
)

func TestAClassSaysHowItsVolumesAreMade(t *testing.T) {
	builtIn, overridden := newClass(ClassName), newClass("copy")
	overridden.Parameters = map[string]string{parameterProvisioning: provisionReserved, parameterFSType: "ext4"}
	if len(builtIn.Parameters) > 0 {
		t.Errorf("older peers refuse the parameters %v", builtIn.Parameters)
	}
	for class, want := range map[*storagev1.StorageClass]map[string]string{
		{}:         {},
		builtIn:    {parameterProvisioning: provisionThin, parameterRootMode: "0777"},
		overridden: {parameterProvisioning: provisionReserved, parameterRootMode: "0777"},
	} {
		if got := parametersOf(class); !maps.Equal(got, want) || checkParameters(got) != nil {
			t.Errorf("class %q: got %v, %v; want %v", class.Name, got, checkParameters(got), want)
		}
	}
	for _, bad := range [][2]string{{parameterProvisioning, "sparse"}, {parameterProvisioning, ""}, {parameterRootMode, "4777"}, {parameterRootMode, "rwx"}} {
		if checkParameters(map[string]string{bad[0]: bad[1]}) == nil {
			t.Errorf("%v is accepted", bad)
		}
	}
}

func TestTheClassLocalPathExistsUnlessUsersHaveTheirOwn(t *testing.T) {
	driver, builtIn := newDefaultObjects(nil)
	theirs := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: localPathClass}, Provisioner: "rancher.io/local-path"}
	for rule, c := range map[string]struct {
		client        *fake.Clientset
		first, second string // its provisioner before and after a claim names it
	}{
		"a new cluster":           {fake.NewClientset(), DriverName, DriverName},
		"an older one":            {fake.NewClientset(driver, builtIn), "", DriverName},
		"one without skein-local": {fake.NewClientset(driver), "", ""},
		"one with theirs":         {fake.NewClientset(theirs), theirs.Provisioner, theirs.Provisioner},
	} {
		t.Run(rule, func(t *testing.T) {
			n := newTestNode(t)
			n.kit.Client, n.classes = c.client, storagelisters.NewStorageClassLister(newStore())
			expect := func(want string) {
				t.Helper()
				if got, err := c.client.StorageV1().StorageClasses().Get(t.Context(), localPathClass, metav1.GetOptions{}); got.Provisioner != want {
					t.Errorf("its provisioner is %q, %v; want %q", got.Provisioner, err, want)
				}
			}
			n.check(n.EnsureClass(t.Context()))
			expect(c.first)
			claim := newClaim("c", 16)
			claim.Spec.StorageClassName = new(localPathClass)
			n.check(n.claimStore.Add(claim))
			n.check(n.syncClaim(t.Context(), objectKey{claim.Namespace, claim.Name}))
			expect(c.second)
		})
	}
}

func TestTheSchedulerIsToldWhatEachClassCanMake(t *testing.T) {
	if !canWithhold() {
		t.Skip("thin volumes need a /sys that can be written to")
	}
	n, classes := newTestNode(t), newStore()
	n.driver.cfg.KeepFree = nil
	n.classes = storagelisters.NewStorageClassLister(classes)
	xfs := newClass("xfs")
	xfs.Parameters = map[string]string{parameterFSType: "xfs"}
	for _, c := range []*storagev1.StorageClass{newClass("thin"), xfs, {ObjectMeta: metav1.ObjectMeta{Name: "older"}, Provisioner: DriverName}} {
		n.check(classes.Add(c))
	}
	n.check(n.writeCapacities(t.Context()))
	all, err := n.kit.Client.StorageV1().CSIStorageCapacities(metav1.NamespaceSystem).List(t.Context(), metav1.ListOptions{})
	if err != nil || len(all.Items) != 3 {
		t.Fatalf("got %v, %v", all, err)
	}
	for _, c := range all.Items {
		class, err := n.classes.Get(c.StorageClassName)
		n.check(err)
		largest := c.MaximumVolumeSize.Value()
		if thin := class.Name == "thin"; (largest > 100<<30) != thin {
			t.Errorf("on a disk of 4 GiB the class %s offers %v", class.Name, c.MaximumVolumeSize)
		}
	}
	for name, c := range map[string]struct {
		mib  int64
		fits bool
	}{"large": {50 << 10, true}, "vast": {200 << 10, false}} {
		claim := newClaim(name, c.mib)
		claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
		if err := n.createVolume(t.Context(), claim, newClass("thin"), nil); (err == nil) != c.fits {
			t.Errorf("a claim of %d GiB: %v", c.mib>>10, err)
		}
	}
}
