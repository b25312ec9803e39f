package csi_test

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	authv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/fake"
	ktesting "k8s.io/client-go/testing"

	"skein.dev/skein/kubelet/csi"
	"skein.dev/skein/kubelet/plugin"
)

const driverName = "example.test"

// node is a kubelet's drivers with one that has registered.
type node struct {
	*csi.Plugins

	driver *driver
	client kubernetes.Interface
	root   string
	stop   func() // the driver

	stopKubelet func()
}

func start(t *testing.T, object *storagev1.CSIDriverSpec, can ...spec.NodeServiceCapability_RPC_Type) *node {
	t.Helper()
	root, err := os.MkdirTemp("", "csi") //nolint:usetesting // short: a socket's path has 108 bytes at most
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(root) }) // nothing is mounted
	n := &node{root: root, driver: &driver{name: driverName, capabilities: can}}
	n.client = fake.NewClientset(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "n"}})
	if object != nil {
		d := &storagev1.CSIDriver{ObjectMeta: metav1.ObjectMeta{Name: driverName}, Spec: *object}
		if _, err := n.client.StorageV1().CSIDrivers().Create(t.Context(), d, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	n.stop = n.driver.serve(t, n.root)
	n.startKubelet(t)
	return n
}

// startKubelet runs the kubelet's part until the test ends or stopKubelet is
// called. It returns when the driver has registered.
func (n *node) startKubelet(t *testing.T) {
	t.Helper()
	registered := make(chan struct{}, 8)
	var err error
	n.Plugins, err = csi.New(csi.Config{
		NodeName: "n1", RootDir: n.root, PodsDir: filepath.Join(n.root, "pods"), Client: n.client, Registered: func() { registered <- struct{}{} },
		Token: func(_ context.Context, ns, account string, r *authv1.TokenRequest) (*authv1.TokenRequest, error) {
			r.Status.Token = "token of " + ns + "/" + account + " for " + strings.Join(r.Spec.Audiences, ",")
			return r, nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	p := n.Plugins
	wg.Go(func() { p.Run(ctx) })
	wg.Go(func() {
		r := plugin.Registry{RootDir: n.root, Handlers: map[string]plugin.Handler{"CSIPlugin": p.Register}, Log: slog.New(slog.DiscardHandler)}
		if err := r.Run(ctx); err != nil {
			t.Error(err)
		}
	})
	n.stopKubelet = func() {
		cancel()
		wg.Wait()
	}
	t.Cleanup(n.stopKubelet)
	<-registered
}

func pod(uid string) *corev1.Pod {
	return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "p" + uid, Namespace: "ns", UID: types.UID(uid)}, Spec: corev1.PodSpec{ServiceAccountName: "app"}}
}

func volume(modes ...corev1.PersistentVolumeAccessMode) *corev1.PersistentVolume {
	return &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pv"}, Spec: corev1.PersistentVolumeSpec{
		AccessModes: modes, PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{
			Driver: driverName, VolumeHandle: "v", FSType: "ext4", VolumeAttributes: map[string]string{"tier": "fast"},
		}},
	}}
}

func unattached() *storagev1.CSIDriverSpec {
	return &storagev1.CSIDriverSpec{AttachRequired: new(bool)}
}

func TestADriverIsOnTheNodesRecordWhileItIsThere(t *testing.T) {
	n := start(t, nil)
	c, err := n.client.StorageV1().CSINodes().Get(t.Context(), "n1", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	d := c.Spec.Drivers[0]
	if d.Name != driverName || d.NodeID != "id-of-n1" || d.TopologyKeys[0] != "example.test/rack" || *d.Allocatable.Count != 7 || c.OwnerReferences[0].UID != "n" {
		t.Errorf("CSINode: %+v", c)
	}
	o, err := n.client.CoreV1().Nodes().Get(t.Context(), "n1", metav1.GetOptions{})
	if err != nil || o.Labels["example.test/rack"] != "r1" || !strings.Contains(o.Annotations["csi.volume.kubernetes.io/nodeid"], "id-of-n1") {
		t.Errorf("node: %v, %v", o.ObjectMeta, err)
	}
	c.Spec.Drivers = append(c.Spec.Drivers, storagev1.CSINodeDriver{Name: "gone.unseen.test"})
	if c, err = n.client.StorageV1().CSINodes().Update(t.Context(), c, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	n.stop()
	for len(c.Spec.Drivers) > 0 {
		time.Sleep(time.Millisecond) // until the kernel has told of the socket's end
		if c, err = n.client.StorageV1().CSINodes().Get(t.Context(), "n1", metav1.GetOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := n.Mount(t.Context(), csi.Request{Pod: pod("a"), Volume: volume()}); err == nil || !strings.Contains(err.Error(), "not found in the list of registered CSI drivers") {
		t.Errorf("a driver that has gone: %v", err)
	}
}

func TestWhoGivesTheFilesToTheGroup(t *testing.T) {
	group := int64(5)
	none := storagev1.NoneFSGroupPolicy
	file := storagev1.FileFSGroupPolicy
	for _, row := range []struct {
		name   string
		policy *storagev1.FSGroupPolicy
		modes  []corev1.PersistentVolumeAccessMode
		can    []spec.NodeServiceCapability_RPC_Type
		want   bool
		told   string
	}{
		{name: "the kubelet, for a volume of one node", modes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}, want: true},
		{name: "nobody, for a volume of many", modes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteMany}},
		{name: "the kubelet, where the driver says so", policy: &file, modes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteMany}, want: true},
		{name: "nobody, where the driver says so", policy: &none, modes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}},
		{
			name: "the driver, if it can", modes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
			can: []spec.NodeServiceCapability_RPC_Type{spec.NodeServiceCapability_RPC_VOLUME_MOUNT_GROUP}, told: "5",
		},
	} {
		t.Run(row.name, func(t *testing.T) {
			object := unattached()
			object.FSGroupPolicy = row.policy
			n := start(t, object, row.can...)
			p := pod("a")
			p.Spec.SecurityContext = &corev1.PodSecurityContext{FSGroup: &group}
			m, err := n.Mount(t.Context(), csi.Request{Pod: p, Volume: volume(row.modes...)})
			if err != nil {
				t.Fatal(err)
			}
			if got := n.driver.last.VolumeCapability.GetMount().VolumeMountGroup; m.SetGroup != row.want || got != row.told {
				t.Errorf("by the kubelet: %v, by the driver: %q", m.SetGroup, got)
			}
		})
	}
}

func TestADriverRegistersAgainWithoutAQuorum(t *testing.T) {
	n := start(t, unattached())
	n.stopKubelet()
	client, ok := n.client.(*fake.Clientset)
	if !ok {
		t.Fatal("no fake client")
	}
	client.PrependReactor("*", "*", func(a ktesting.Action) (bool, runtime.Object, error) {
		get, ok := a.(ktesting.GetActionImpl)
		return !ok || get.GetOptions.ResourceVersion != "0", nil, apierrors.NewTimeoutError("no quorum", 1)
	})
	n.startKubelet(t) // returns when the driver has registered
	if _, err := n.Mount(t.Context(), csi.Request{Pod: pod("a"), Volume: volume()}); err != nil {
		t.Errorf("a pod that starts again does not get its volume: %v", err)
	}
}
