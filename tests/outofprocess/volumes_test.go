package outofprocess_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	snapshots "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"skein.dev/skein/apiserver/servertest"
	"skein.dev/skein/localdisk"
	"skein.dev/skein/tests/disk"
)

// startLocalDisk runs the driver and its provisioner beside the kubelet in dir.
func startLocalDisk(t *testing.T, api *servertest.Server, dir string) kubernetes.Interface {
	t.Helper()
	disk.Mount(t, filepath.Join(dir, "disks"))
	d, err := localdisk.New(localdisk.Config{NodeID: "n1", Dir: filepath.Join(dir, "disks"), KubeletDir: filepath.Join(dir, "kubelet"), Version: "test"})
	check(t, err)
	kit := informed(api.Kit(t, "n1", "volumes", "system:skein-volumes"))
	all, err := snapshots.NewForConfig(api.Witnessed(t, "system:skein-volumes"))
	check(t, err)
	p, err := localdisk.NewProvisioner(kit, all, d)
	check(t, err)
	check(t, p.EnsureClass(t.Context()))
	run(t, kit.Informers, func(ctx context.Context) error {
		served := make(chan error, 1)
		go func() { served <- d.Run(ctx) }()
		return errors.Join(p.Run(ctx), <-served)
	})
	return kit.Client
}

// bind does what the volume binder does.
func bind(t *testing.T, admin kubernetes.Interface, claim string) (*corev1.PersistentVolume, bool) {
	t.Helper()
	all, err := admin.CoreV1().PersistentVolumes().List(t.Context(), metav1.ListOptions{})
	check(t, err)
	if len(all.Items) == 0 {
		return nil, false
	}
	pv := &all.Items[0]
	pv.Status.Phase = corev1.VolumeBound
	_, err = admin.CoreV1().PersistentVolumes().UpdateStatus(t.Context(), pv, metav1.UpdateOptions{})
	check(t, err)
	c, err := admin.CoreV1().PersistentVolumeClaims("default").Get(t.Context(), claim, metav1.GetOptions{})
	check(t, err)
	c.Spec.VolumeName = pv.Name
	c, err = admin.CoreV1().PersistentVolumeClaims("default").Update(t.Context(), c, metav1.UpdateOptions{})
	check(t, err)
	c.Status.Phase, c.Status.Capacity = corev1.ClaimBound, pv.Spec.Capacity
	_, err = admin.CoreV1().PersistentVolumeClaims("default").UpdateStatus(t.Context(), c, metav1.UpdateOptions{})
	check(t, err)
	return pv, true
}

// mountOf returns the path of a pod's volume on the node.
func mountOf(dir string, p *corev1.Pod, pv *corev1.PersistentVolume) string {
	return filepath.Join(dir, "kubelet", "pods", string(p.UID), "volumes", "kubernetes.io~csi", pv.Name, "mount")
}

func TestLocalVolumes(t *testing.T) {
	api := servertest.Start(t)
	given(t, api.Admin)
	_, _, dir := startKubelet(t, api)
	client := startLocalDisk(t, api, dir)
	class, err := api.Admin.StorageV1().StorageClasses().Get(t.Context(), localdisk.ClassName, metav1.GetOptions{})
	check(t, err)
	if class.Annotations["storageclass.kubernetes.io/is-default-class"] != "true" {
		t.Errorf("the first class is not the default one: %v", class.Annotations)
	}
	servertest.Eventually(t, "the driver is on the node's record", func() bool {
		n, err := api.Admin.StorageV1().CSINodes().Get(t.Context(), "n1", metav1.GetOptions{})
		return err == nil && len(n.Spec.Drivers) == 1 && n.Spec.Drivers[0].Name == localdisk.DriverName
	})
	servertest.Eventually(t, "the scheduler can read how much is free", func() bool {
		l, err := api.Admin.StorageV1().CSIStorageCapacities("").List(t.Context(), metav1.ListOptions{})
		return err == nil && len(l.Items) == 2 && l.Items[0].Capacity.Value() > 0
	})

	claim := &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: "data", Annotations: map[string]string{
			"volume.kubernetes.io/storage-provisioner": localdisk.DriverName, "volume.kubernetes.io/selected-node": "n1",
		}},
		Spec: corev1.PersistentVolumeClaimSpec{
			StorageClassName: new(localdisk.ClassName), AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
			Resources: corev1.VolumeResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("32Mi")}},
		},
	}
	_, err = api.Admin.CoreV1().PersistentVolumeClaims("default").Create(t.Context(), claim, metav1.CreateOptions{})
	check(t, err)
	var pv *corev1.PersistentVolume
	servertest.Eventually(t, "a volume is made for the claim", func() (ok bool) { pv, ok = bind(t, api.Admin, "data"); return ok })

	withData := func(p *corev1.Pod) {
		p.Spec.ServiceAccountName = "used"
		p.Spec.SecurityContext = &corev1.PodSecurityContext{FSGroup: new(int64(77))}
		p.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}}
		p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
	}
	for i, name := range []string{"first", "second"} {
		p := create(t, api.Admin, pod(name, "n1", withData))
		servertest.Eventually(t, name+" is Ready", func() bool { return isReady(t, api.Admin, name) })
		file := filepath.Join(mountOf(dir, p, pv), "file")
		if i == 0 {
			check(t, os.WriteFile(file, []byte("kept"), 0o600))
		} else if b, err := os.ReadFile(file); err != nil || string(b) != "kept" {
			t.Errorf("what the first pod wrote: %q, %v", b, err)
		}
		check(t, api.Admin.CoreV1().Pods("default").Delete(t.Context(), name, metav1.DeleteOptions{GracePeriodSeconds: new(int64(1))}))
		servertest.Eventually(t, name+" is gone", func() bool {
			_, err := api.Admin.CoreV1().Pods("default").Get(t.Context(), name, metav1.GetOptions{})
			return apierrors.IsNotFound(err)
		})
		if _, err := os.Stat(filepath.Dir(mountOf(dir, p, pv))); !os.IsNotExist(err) {
			t.Errorf("the pod's volume is still there: %v", err)
		}
	}
	endClaim(t, api.Admin, pv.Name)
	servertest.Eventually(t, "the volume says until when it is kept", func() bool {
		kept, err := api.Admin.CoreV1().PersistentVolumes().Get(t.Context(), pv.Name, metav1.GetOptions{})
		return err == nil && kept.Annotations["local.skein.dev/delete-after"] != ""
	})
	_, err = os.Stat(filepath.Join(dir, "disks", pv.Name, "disk.img"))
	check(t, err)
	check(t, api.Admin.CoreV1().PersistentVolumes().Delete(t.Context(), pv.Name, metav1.DeleteOptions{}))
	servertest.Eventually(t, "the volume is deleted with its data", func() bool {
		_, err := api.Admin.CoreV1().PersistentVolumes().Get(t.Context(), pv.Name, metav1.GetOptions{})
		left, _ := os.ReadDir(filepath.Join(dir, "disks"))
		return apierrors.IsNotFound(err) && len(left) == 0
	})
	only(t, client, append(recording(), append(reading("/persistentvolumes", "/persistentvolumeclaims", "/nodes", "storage.k8s.io/storageclasses", "storage.k8s.io/csidrivers"),
		"create /persistentvolumes", "update /persistentvolumes", "delete /persistentvolumes", "patch /persistentvolumeclaims", "patch /persistentvolumeclaims/status",
		"create storage.k8s.io/storageclasses", "create storage.k8s.io/csidrivers",
		"get storage.k8s.io/csistoragecapacities", "create storage.k8s.io/csistoragecapacities", "update storage.k8s.io/csistoragecapacities",
		"list storage.k8s.io/csistoragecapacities", "delete storage.k8s.io/csistoragecapacities", // those of classes that have gone
		"get snapshot.storage.k8s.io/volumesnapshots", "get snapshot.storage.k8s.io/volumesnapshotclasses",
		"get snapshot.storage.k8s.io/volumesnapshotcontents", "list snapshot.storage.k8s.io/volumesnapshotcontents", "watch snapshot.storage.k8s.io/volumesnapshotcontents",
		"update snapshot.storage.k8s.io/volumesnapshotcontents", "update snapshot.storage.k8s.io/volumesnapshotcontents/status")...)...)
}

// endClaim deletes the claim, and says of its volume what the binder does.
func endClaim(t *testing.T, admin kubernetes.Interface, volume string) {
	t.Helper()
	check(t, admin.CoreV1().PersistentVolumeClaims("default").Delete(t.Context(), "data", metav1.DeleteOptions{}))
	c, err := admin.CoreV1().PersistentVolumeClaims("default").Get(t.Context(), "data", metav1.GetOptions{})
	if err == nil { // its protection is a controller's
		c.Finalizers = nil
		_, err = admin.CoreV1().PersistentVolumeClaims("default").Update(t.Context(), c, metav1.UpdateOptions{})
		check(t, err)
	}
	pv, err := admin.CoreV1().PersistentVolumes().Get(t.Context(), volume, metav1.GetOptions{})
	check(t, err)
	pv.Status.Phase = corev1.VolumeReleased
	_, err = admin.CoreV1().PersistentVolumes().UpdateStatus(t.Context(), pv, metav1.UpdateOptions{})
	check(t, err)
	// The controller's protection goes with the claim. By a patch: the provisioner writes at the same time.
	unprotect := []byte(`{"metadata":{"$deleteFromPrimitiveList/finalizers":["kubernetes.io/pv-protection"]}}`)
	if _, err = admin.CoreV1().PersistentVolumes().Patch(t.Context(), volume, types.StrategicMergePatchType, unprotect, metav1.PatchOptions{}); !apierrors.IsNotFound(err) {
		check(t, err)
	}
}
