package volume_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/containerd/containerd/v2/core/mount"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/kubelet/volume"
)

// persistent is a volume of this node.
func persistent(name string, edit func(*corev1.PersistentVolumeSpec)) *corev1.PersistentVolume {
	pv := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name}}
	edit(&pv.Spec)
	return pv
}

func localVolume(path string) func(*corev1.PersistentVolumeSpec) {
	return func(s *corev1.PersistentVolumeSpec) { s.Local = &corev1.LocalVolumeSource{Path: path} }
}

// claiming is a pod with a claim.
func claiming(uid types.UID, claim string) *corev1.Pod {
	p := pod(corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}})
	p.UID = uid
	return p
}

func group(t *testing.T, path string) uint32 {
	t.Helper()
	info, err := os.Lstat(path)
	if err != nil {
		t.Fatal(err)
	}
	return info.Sys().(*syscall.Stat_t).Gid
}

func TestALocalVolumeIsGivenToThePodsGroupAndNothingElseIs(t *testing.T) {
	dir, outside := t.TempDir(), t.TempDir()
	write(t, filepath.Join(dir, "deep", "file"))
	write(t, filepath.Join(outside, "file"))
	if err := os.Symlink(filepath.Join(outside, "file"), filepath.Join(dir, "link")); err != nil {
		t.Fatal(err)
	}
	c := &cluster{volumes: map[string]*corev1.PersistentVolume{"c": persistent("pv", localVolume(dir))}}
	s, _ := open(t, c)
	other := mountDisk(t, filepath.Join(dir, "disk"))
	p, gid, policy := claiming("u1", "c"), int64(1234), corev1.FSGroupChangeOnRootMismatch
	p.Spec.SecurityContext = &corev1.PodSecurityContext{FSGroup: &gid, FSGroupChangePolicy: &policy}
	st, err := s.Ensure(t.Context(), p)
	if err != nil {
		t.Fatal(err)
	}
	at := st.Places["v"].Host
	for path, want := range map[string]uint32{
		at: 1234, at + "/deep": 1234, at + "/deep/file": 1234, at + "/link": 1234, filepath.Join(outside, "file"): 0, other: 0,
	} {
		if got := group(t, path); got != want {
			t.Errorf("%s belongs to group %d, want %d", path, got, want)
		}
	}
	if info, err := os.Stat(at + "/deep/file"); err != nil || info.Mode().Perm() != 0o660 {
		t.Errorf("mode %v %v", info.Mode(), err)
	}
	if exists(at + "/disk/file") {
		t.Error("the pod sees what the node has mounted below the volume")
	}
	// The next pod: the root is right, so the rest is taken to be.
	if err := os.Lchown(at+"/deep/file", 0, 0); err != nil {
		t.Fatal(err)
	}
	if err := s.Remove(t.Context(), p.UID); err != nil || !exists(other) || !exists(filepath.Join(dir, "deep", "file")) {
		t.Fatalf("the pod's end has taken the volume along: %v", err)
	}
	p.UID = "u2"
	if _, err := s.Ensure(t.Context(), p); err != nil || group(t, dir+"/deep/file") != 0 {
		t.Errorf("OnRootMismatch, and all files were changed: %v", err)
	}
	// Another pod, another group: it may not have the volume under the first.
	third, otherGID := claiming("u3", "c"), int64(99)
	third.Spec.SecurityContext = &corev1.PodSecurityContext{FSGroup: &otherGID}
	st, err = s.Ensure(t.Context(), third)
	if err != nil || len(st.Notes) != 1 || !strings.HasPrefix(st.Notes[0], "The requested fsGroup is 99, but the volume pv has GID 1234.") || group(t, dir) != 1234 {
		t.Errorf("a volume in use: %v %v", st.Notes, err)
	}
	for _, uid := range []types.UID{"u2", "u3"} {
		if err := s.Remove(t.Context(), uid); err != nil {
			t.Fatal(err)
		}
	}
}

func TestAVolumeOfOnePodIsNotGivenToASecond(t *testing.T) {
	dir := t.TempDir()
	c := &cluster{volumes: map[string]*corev1.PersistentVolume{"c": persistent("pv", func(s *corev1.PersistentVolumeSpec) {
		s.HostPath, s.AccessModes = &corev1.HostPathVolumeSource{Path: dir}, []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOncePod}
	})}}
	s, cfg := open(t, c)
	if _, err := s.Ensure(t.Context(), claiming("u1", "c")); err != nil {
		t.Fatal(err)
	}
	s = reopen(t, cfg)
	_, err := s.Ensure(t.Context(), claiming("u2", "c"))
	if err == nil || !strings.HasSuffix(err.Error(), "volume uses the ReadWriteOncePod access mode and is already in use by another pod") {
		t.Errorf("second pod: %v", err)
	}
	if _, err := s.Ensure(t.Context(), claiming("u1", "c")); err != nil {
		t.Errorf("the first pod's container starts again: %v", err)
	}
	if err := s.Release(t.Context(), "u1"); err != nil { // it has run its course
		t.Fatal(err)
	}
	if _, err := s.Ensure(t.Context(), claiming("u2", "c")); err != nil {
		t.Errorf("after the first pod's end: %v", err)
	}
}

func TestClaimsThatAPodCannotHave(t *testing.T) {
	block, dir := corev1.PersistentVolumeBlock, t.TempDir()
	elsewhere := &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
		MatchExpressions: []corev1.NodeSelectorRequirement{{Key: "host", Operator: corev1.NodeSelectorOpIn, Values: []string{"b"}}},
	}}}}
	for want, edit := range map[string]func(*corev1.PersistentVolumeSpec){
		"this node has no driver for volumes of type fc":                  func(s *corev1.PersistentVolumeSpec) { s.FC = &corev1.FCVolumeSource{} },
		"this node has no driver for volumes of type csi":                 func(s *corev1.PersistentVolumeSpec) { s.CSI = &corev1.CSIPersistentVolumeSource{Driver: "x"} },
		"volume v has volumeMode Block, but is specified in volumeMounts": func(s *corev1.PersistentVolumeSpec) { localVolume(dir)(s); s.VolumeMode = &block },
		"no matching NodeSelectorTerms":                                   func(s *corev1.PersistentVolumeSpec) { localVolume(dir)(s); s.NodeAffinity = elsewhere },
		"path \"" + dir + "/none\" does not exist":                        localVolume(dir + "/none"),
		"mount options are not supported for this volume type": func(s *corev1.PersistentVolumeSpec) {
			s.HostPath = &corev1.HostPathVolumeSource{Path: dir}
			s.MountOptions = []string{"ro"}
		},
		`mount option "subvol=x" is not supported for this volume type`: func(s *corev1.PersistentVolumeSpec) { localVolume(dir)(s); s.MountOptions = []string{"subvol=x"} },
	} {
		s, _ := open(t, &cluster{labels: map[string]string{"host": "a"}, volumes: map[string]*corev1.PersistentVolume{"c": persistent("pv", edit)}})
		if _, err := s.Ensure(t.Context(), claiming("u", "c")); err == nil || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("got  %v\nwant %s", err, want)
		}
	}
}

func TestMountOptionsOfALocalVolumeHold(t *testing.T) {
	dir := t.TempDir()
	s, _ := open(t, &cluster{volumes: map[string]*corev1.PersistentVolume{"c": persistent("pv", func(s *corev1.PersistentVolumeSpec) {
		localVolume(dir)(s)
		s.MountOptions = []string{"noexec", "ro"}
	})}})
	p := claiming("u", "c")
	st, err := s.Ensure(t.Context(), p)
	if err != nil {
		t.Fatal(err)
	}
	var fs unix.Statfs_t
	if err := unix.Statfs(st.Places["v"].Host, &fs); err != nil || fs.Flags&(unix.ST_NOEXEC|unix.ST_RDONLY) != unix.ST_NOEXEC|unix.ST_RDONLY {
		t.Errorf("flags %x %v", fs.Flags, err)
	}
	if err := s.Remove(t.Context(), p.UID); err != nil {
		t.Fatal(err)
	}
}

func TestABlockVolumeIsADevice(t *testing.T) {
	device := filepath.Join(t.TempDir(), "disk")
	needMounts(t)
	if err := unix.Mknod(device, unix.S_IFBLK|0o600, int(unix.Mkdev(240, 0))); err != nil {
		t.Fatal(err)
	}
	block := corev1.PersistentVolumeBlock
	s, _ := open(t, &cluster{volumes: map[string]*corev1.PersistentVolume{"c": persistent("pv", func(s *corev1.PersistentVolumeSpec) {
		localVolume(device)(s)
		s.VolumeMode = &block
	})}})
	p := claiming("u", "c")
	p.Spec.Containers[0].VolumeMounts, p.Spec.Containers[0].VolumeDevices = nil, []corev1.VolumeDevice{{Name: "v", DevicePath: "/dev/x"}}
	st, err := s.Ensure(t.Context(), p)
	if place := st.Places["v"]; err != nil || !place.Device || place.Host != device {
		t.Errorf("%+v %v", place, err)
	}
}

func TestALocalVolumeOnADeviceIsFormattedOnce(t *testing.T) {
	needMounts(t)
	disk := filepath.Join(t.TempDir(), "disk")
	if err := errors.Join(os.WriteFile(disk, nil, 0o600), os.Truncate(disk, 16<<20)); err != nil {
		t.Fatal(err)
	}
	loop, err := mount.AttachLoopDevice(disk)
	if err != nil {
		t.Skipf("this machine has no loop devices: %v", err)
	}
	t.Cleanup(func() { _ = mount.DetachLoopDevice(loop) }) // gone by then, unless the test has failed
	s, _ := open(t, &cluster{volumes: map[string]*corev1.PersistentVolume{"c": persistent("pv", localVolume(loop))}})
	gid := int64(1234)
	ensure := func(uid types.UID) string {
		t.Helper()
		p := claiming(uid, "c")
		p.Spec.SecurityContext = &corev1.PodSecurityContext{FSGroup: &gid}
		st, err := s.Ensure(t.Context(), p)
		if err != nil {
			t.Fatal(err)
		}
		return st.Places["v"].Host
	}
	first := ensure("u1")
	if g := group(t, first); g != 1234 {
		t.Errorf("it belongs to group %d", g)
	}
	write(t, filepath.Join(first, "file"))
	if second := ensure("u2"); !exists(filepath.Join(second, "file")) { // while the first has it
		t.Error("the second pod does not see what the first has written")
	}
	for _, uid := range []types.UID{"u1", "u2"} {
		if err := s.Remove(t.Context(), uid); err != nil {
			t.Fatal(err)
		}
	}
	if third := ensure("u3"); !exists(filepath.Join(third, "file")) {
		t.Error("the volume has been formatted again")
	}
	if err := s.Remove(t.Context(), "u3"); err != nil {
		t.Fatal(err)
	}
}

// The kernel lets every process detach a loop device that it can open.
func TestAPodThatDetachesItsDeviceGetsNobodyElsesVolume(t *testing.T) {
	t.Run("until the pod ends", func(t *testing.T) {
		testHeldDevice(t, func(s *volume.Set) error { return s.Release(t.Context(), "u") })
	})
	t.Run("until the peer is stopped with all its pods", func(t *testing.T) {
		testHeldDevice(t, func(s *volume.Set) error {
			root := filepath.Dir(s.PodDir("u"))
			return errors.Join(volume.ReleaseDevices(root), volume.UnmountBelow(root))
		})
	})
}

func testHeldDevice(t *testing.T, release func(*volume.Set) error) {
	t.Helper()
	needMounts(t)
	disk := filepath.Join(t.TempDir(), "disk")
	if err := os.WriteFile(disk, make([]byte, 1<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	loop, err := mount.AttachLoopDevice(disk)
	if err != nil {
		t.Skipf("this machine has no loop devices: %v", err)
	}
	t.Cleanup(func() { _ = mount.DetachLoopDevice(loop) }) // gone by then, unless the test has failed
	block := corev1.PersistentVolumeBlock
	s, _ := open(t, &cluster{volumes: map[string]*corev1.PersistentVolume{"c": persistent("pv", func(s *corev1.PersistentVolumeSpec) {
		localVolume(loop)(s)
		s.VolumeMode = &block
	})}})
	p := claiming("u", "c")
	p.Spec.Containers[0].VolumeMounts, p.Spec.Containers[0].VolumeDevices = nil, []corev1.VolumeDevice{{Name: "v", DevicePath: "/dev/x"}}
	for range 2 {
		if _, err := s.Ensure(t.Context(), p); err != nil {
			t.Fatal(err)
		}
	}
	shown := func() string {
		b, _ := os.ReadFile(filepath.Join("/sys/block", filepath.Base(loop), "loop", "backing_file")) // missing: it shows nothing
		return strings.TrimSpace(string(b))
	}
	if err := mount.DetachLoopDevice(loop); err != nil { // the container does it
		t.Fatal(err)
	}
	if got := shown(); got != disk {
		t.Errorf("the pod's device shows %q by now", got)
	}
	if err := release(s); err != nil {
		t.Fatal(err)
	}
	if got := shown(); got == disk {
		t.Error("the device is still held")
	}
}

// Such a device would show the next file that is attached on this machine: another pod's volume.
func TestALoopDeviceWithoutAFileIsNoVolume(t *testing.T) {
	needMounts(t)
	const minor = 1<<20 - 1 // the highest, which nobody uses
	device := filepath.Join(t.TempDir(), "loop")
	if err := unix.Mknod(device, unix.S_IFBLK|0o600, int(unix.Mkdev(7, minor))); err != nil {
		t.Fatal(err)
	}
	block := corev1.PersistentVolumeBlock
	s, _ := open(t, &cluster{volumes: map[string]*corev1.PersistentVolume{"c": persistent("pv", func(s *corev1.PersistentVolumeSpec) {
		localVolume(device)(s)
		s.VolumeMode = &block
	})}})
	p := claiming("u", "c")
	p.Spec.Containers[0].VolumeMounts, p.Spec.Containers[0].VolumeDevices = nil, []corev1.VolumeDevice{{Name: "v", DevicePath: "/dev/x"}}
	if _, err := s.Ensure(t.Context(), p); err == nil || !strings.Contains(err.Error(), "no file is attached") {
		t.Errorf("got %v, want that no file is attached", err)
	}
	if err := s.Remove(t.Context(), p.UID); err != nil {
		t.Fatal(err)
	}
}

func TestAnEphemeralVolumeIsThatOfThePodsOwnClaim(t *testing.T) {
	c := &cluster{volumes: map[string]*corev1.PersistentVolume{"p-v": persistent("pv", localVolume(t.TempDir()))}}
	s, _ := open(t, c)
	p := pod(corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{}})
	if _, err := s.Ensure(t.Context(), p); err == nil || !strings.HasSuffix(err.Error(), "PVC ns/p-v was not created for pod ns/p (pod is not owner)") {
		t.Errorf("a stranger's claim: %v", err)
	}
	c.owners = []metav1.OwnerReference{*metav1.NewControllerRef(p, corev1.SchemeGroupVersion.WithKind("Pod"))}
	if st, err := s.Ensure(t.Context(), p); err != nil || st.Places["v"].Host == "" {
		t.Errorf("%v %v", st.Places, err)
	}
	if err := s.Remove(t.Context(), p.UID); err != nil {
		t.Fatal(err)
	}
}
