package volume_test

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

func TestAnEmptyDirOfHugePagesHoldsWhatThePodRequests(t *testing.T) {
	if _, err := os.Stat("/sys/kernel/mm/hugepages/hugepages-2048kB"); err != nil {
		t.Skip("this kernel has no huge pages of 2 MiB")
	}
	for medium, fits := range map[corev1.StorageMedium]bool{"HugePages": true, "HugePages-2Mi": true, "HugePages-1Gi": false} {
		s, _ := open(t, &cluster{})
		p := pod(corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{Medium: medium}})
		p.Spec.Containers[0].Resources.Requests = corev1.ResourceList{"hugepages-2Mi": resource.MustParse("6Mi")}
		st, err := s.Ensure(t.Context(), p)
		if (err == nil) != fits {
			t.Fatalf("%s: %v", medium, err)
		}
		for _, place := range st.Places {
			var fs unix.Statfs_t
			if err := unix.Statfs(place.Host, &fs); fits && (err != nil || fs.Type != unix.HUGETLBFS_MAGIC || fs.Bsize != 2<<20 || fs.Blocks != 3) {
				t.Errorf("%s: got %+v, %v; want three huge pages", medium, fs, err)
			}
		}
		if err := s.Remove(t.Context(), p.UID); err != nil {
			t.Error(err)
		}
	}
}
