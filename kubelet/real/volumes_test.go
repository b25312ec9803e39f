package real_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/core/mount"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// attachDisk returns a block device of the test's own. It must be called before the node is
// made, so that the node's pods have ended when the device goes.
func attachDisk(t *testing.T) string {
	t.Helper()
	needs(t)
	file := filepath.Join(t.TempDir(), "disk")
	must(t, os.WriteFile(file, make([]byte, 1<<20), 0o600))
	device, err := mount.AttachLoopDevice(file)
	if err != nil {
		t.Skipf("this machine has no loop devices: %v", err)
	}
	t.Cleanup(func() { must(t, mount.DetachLoopDevice(device)) })
	return device
}

// claim makes a bound claim of a volume of this node.
func (n *node) claim(name string, edit func(*corev1.PersistentVolumeSpec)) {
	n.Helper()
	pv := &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: "pv-" + name},
		Spec:       corev1.PersistentVolumeSpec{ClaimRef: &corev1.ObjectReference{Kind: "PersistentVolumeClaim", Namespace: "default", Name: name}},
	}
	edit(&pv.Spec)
	_, err := n.client.CoreV1().PersistentVolumes().Create(n.Context(), pv, metav1.CreateOptions{})
	must(n, err)
	_, err = n.client.CoreV1().PersistentVolumeClaims("default").Create(n.Context(), &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default"}, Spec: corev1.PersistentVolumeClaimSpec{VolumeName: pv.Name},
		Status: corev1.PersistentVolumeClaimStatus{Phase: corev1.ClaimBound},
	}, metav1.CreateOptions{})
	must(n, err)
}

func TestVolumesOfEveryKindReachTheContainer(t *testing.T) {
	disk, dir := attachDisk(t), t.TempDir()
	n := newNode(t)
	block := corev1.PersistentVolumeBlock
	n.claim("raw", func(s *corev1.PersistentVolumeSpec) {
		s.Local, s.VolumeMode = &corev1.LocalVolumeSource{Path: disk}, &block
	})
	n.claim("db", func(s *corev1.PersistentVolumeSpec) { s.Local = &corev1.LocalVolumeSource{Path: dir} })
	_, err := n.client.CoreV1().ConfigMaps("default").Create(t.Context(), &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Name: "conf", Namespace: "default"}, Data: map[string]string{"a": "one", "b": "two"},
	}, metav1.CreateOptions{})
	must(t, err)
	user, group, shared := int64(1000), int64(3000), corev1.MountPropagationBidirectional
	n.create(pod("vols", strings.Join([]string{
		"cat /conf/a", "echo", "touch /conf/below/file && echo below", "cat /conf/b.conf", "echo", "echo $FROM_FILE",
		"touch /db/file && echo database", "touch /sub/file && echo subpath", "test -b /dev/raw && echo device", "sleep 1000",
	}, "\n"), func(p *corev1.Pod) {
		p.Spec.SecurityContext = &corev1.PodSecurityContext{FSGroup: &group}
		claim := func(name string) corev1.VolumeSource {
			return corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name, ReadOnly: name == "raw"}}
		}
		p.Spec.Volumes = []corev1.Volume{
			{Name: "raw", VolumeSource: claim("raw")},
			{Name: "db", VolumeSource: claim("db")},
			{Name: "conf", VolumeSource: corev1.VolumeSource{ConfigMap: &corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: "conf"}}}},
			{Name: "scratch", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}},
		}
		c := &p.Spec.Containers[0]
		first := c.DeepCopy()
		first.Name, first.VolumeMounts = "first", []corev1.VolumeMount{{Name: "scratch", MountPath: "/scratch"}}
		first.Command = []string{"sh", "-c", "echo \"FROM_FILE='read'\" > /scratch/env"}
		p.Spec.InitContainers = []corev1.Container{*first}
		c.SecurityContext = &corev1.SecurityContext{RunAsUser: &user}
		c.Env = []corev1.EnvVar{{Name: "FROM_FILE", ValueFrom: &corev1.EnvVarSource{FileKeyRef: &corev1.FileKeySelector{VolumeName: "scratch", Path: "env", Key: "FROM_FILE"}}}}
		c.VolumeDevices = []corev1.VolumeDevice{{Name: "raw", DevicePath: "/dev/raw"}}
		c.VolumeMounts = []corev1.VolumeMount{
			{Name: "conf", MountPath: "/conf"},
			{Name: "scratch", MountPath: "/conf/below"},
			{Name: "conf", MountPath: "/conf/b.conf", SubPath: "b"},
			{Name: "db", MountPath: "/db"},
			{Name: "scratch", MountPath: "/sub", SubPath: "deep/down"},
		}
	}))
	n.says("vols", "app", "one\n", "below\n", "two\n", "read\n", "database\n", "subpath\n", "device\n")

	// A privileged pod shares mounts with the node through a subPath, and what
	// the node has mounted there outlives it.
	must(t, unix.Mount("", "/", "", unix.MS_REC|unix.MS_SHARED, ""))
	host := filepath.Join(dir, "data", "disk")
	must(t, os.MkdirAll(host, 0o755))
	n.create(pod("shares", "echo here; sleep 1000", func(p *corev1.Pod) {
		yes := true
		p.Spec.Volumes = []corev1.Volume{{Name: "host", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: dir}}}}
		p.Spec.Containers[0].SecurityContext = &corev1.SecurityContext{Privileged: &yes}
		p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "host", MountPath: "/data", SubPath: "data", MountPropagation: &shared}}
	}))
	n.says("shares", "app", "here\n")
	must(t, unix.Mount("tmpfs", host, "tmpfs", 0, ""))
	defer func() { _ = unix.Unmount(host, unix.MNT_DETACH) }()
	must(t, os.WriteFile(filepath.Join(host, "file"), nil, 0o600))
	n.remove("shares", 0)
	n.eventually("shares", "gone", gone)
	if _, err := os.Stat(filepath.Join(host, "file")); err != nil {
		t.Errorf("the pod's end has unmounted a disk of the node: %v", err)
	}
}
