package volume_test

import (
	"context"
	"errors"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/kubelet/csi"
	"skein.dev/skein/kubelet/volume"
)

// mortalDriver is a CSI driver that may die, and take its mounts with it as one on FUSE does.
type mortalDriver struct {
	volume.Drivers

	dead, unmounted bool
}

func (d *mortalDriver) Mount(context.Context, csi.Request) (csi.Mounted, error) {
	if d.dead {
		return csi.Mounted{}, errors.New("no such driver")
	}
	return csi.Mounted{Path: "/target", Driver: "mortal"}, nil
}

func (d *mortalDriver) IsPublished(string, bool) bool { return !d.unmounted }

// What it wrote there would be on the node's disk, and never reach the volume.
func TestNoContainerStartsOnABareMountPoint(t *testing.T) {
	d := &mortalDriver{}
	s, err := volume.New(volume.Config{Root: t.TempDir(), Memory: t.TempDir(), Objects: &cluster{}, CSI: d})
	if err != nil {
		t.Fatal(err)
	}
	p := pod(corev1.VolumeSource{CSI: &corev1.CSIVolumeSource{Driver: "mortal"}})
	for _, step := range []struct {
		rule                    string
		dead, unmounted, starts bool
	}{
		{"the driver works", false, false, true},
		{"it has died, and its mount stays", true, false, true},
		{"the mount has gone, too", true, true, false},
		{"it is back", false, false, true},
	} {
		d.dead, d.unmounted = step.dead, step.unmounted
		if _, err := s.Ensure(t.Context(), p); (err == nil) != step.starts {
			t.Errorf("%s: got %v", step.rule, err)
		}
	}
}
