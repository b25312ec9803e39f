package volume_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// withPrograms has the machine's programs be shell scripts.
func withPrograms(t *testing.T, scripts map[string]string) {
	t.Helper()
	dir := t.TempDir()
	for name, script := range scripts {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
}

func TestAnNFSServersDirectoryIsMountedByTheMachinesProgram(t *testing.T) {
	needMounts(t)
	log := filepath.Join(t.TempDir(), "log")
	withPrograms(t, map[string]string{"mount.nfs": "", "mount": `echo "$@" >> ` + log + `; for dir; do :; done; exec /bin/mount -t tmpfs tmpfs "$dir"`})
	export := &corev1.NFSVolumeSource{Server: "2001:db8::1", Path: "/export", ReadOnly: true}
	c := &cluster{volumes: map[string]*corev1.PersistentVolume{"c": persistent("pv", func(s *corev1.PersistentVolumeSpec) {
		s.NFS, s.MountOptions = &corev1.NFSVolumeSource{Server: "files", Path: "/home"}, []string{"nfsvers=4.2", "hard"}
	})}}
	s, cfg := open(t, c)
	for _, p := range []*corev1.Pod{pod(corev1.VolumeSource{NFS: export}), claiming("u2", "c")} {
		for range 2 { // the second time it is there
			st, err := s.Ensure(t.Context(), p)
			if err != nil {
				t.Fatal(err)
			}
			if place := st.Places["v"]; place.ReadOnly != (p.UID != "u2") {
				t.Errorf("%s: %+v", p.UID, place)
			}
		}
		if err := s.Remove(t.Context(), p.UID); err != nil {
			t.Error(err)
		}
	}
	b, err := os.ReadFile(log)
	if err != nil {
		t.Fatal(err)
	}
	want := `-t nfs -o ro -- [2001:db8::1]:/export ROOT/u/volumes/kubernetes.io~nfs/v
-t nfs -o nfsvers=4.2,hard -- files:/home ROOT/u2/volumes/kubernetes.io~nfs/pv
`
	if got := strings.ReplaceAll(string(b), cfg.Root, "ROOT"); got != want {
		t.Errorf("mounted with\n%swant\n%s", got, want)
	}
}

func TestWhatIsNoServerNeverReachesTheMountProgram(t *testing.T) {
	needMounts(t)
	withPrograms(t, map[string]string{"mount.nfs": "", "mount": "exit 32"})
	s, _ := open(t, &cluster{})
	for server, refused := range map[string]bool{
		"--no-such-option": true, "a b": true, "files:/other": true, "/dev/x": true, "LABEL=x": true,
		"nas_1.example.": false, "192.0.2.1": false, "[2001:db8::1]": false,
	} {
		_, err := s.Ensure(t.Context(), pod(corev1.VolumeSource{NFS: &corev1.NFSVolumeSource{Server: server, Path: "/"}}))
		if err == nil || strings.Contains(err.Error(), "must be a host name or an address") != refused {
			t.Errorf("%s: got %v", server, err)
		}
	}
}

func TestAMissingMountProgramIsNamed(t *testing.T) {
	needMounts(t)
	if _, err := os.Stat("/sbin/mount.nfs"); err == nil {
		t.Skip("this machine has mount.nfs")
	}
	withPrograms(t, map[string]string{"mount": "echo bad option; exit 32"})
	s, _ := open(t, &cluster{})
	_, err := s.Ensure(t.Context(), pod(corev1.VolumeSource{NFS: &corev1.NFSVolumeSource{Server: "files", Path: "/"}}))
	if err == nil || !strings.Contains(err.Error(), "mount.nfs is not installed on this node: install nfs-common") || !strings.Contains(err.Error(), "bad option") {
		t.Errorf("got %v", err)
	}
}
