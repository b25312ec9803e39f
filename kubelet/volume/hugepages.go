package volume

import (
	"fmt"
	"strings"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/resource"
)

// isHugePages reports whether a medium is HugePages, or one with a size like HugePages-2Mi.
func isHugePages(medium corev1.StorageMedium) bool {
	return medium == corev1.StorageMediumHugePages || strings.HasPrefix(string(medium), string(corev1.StorageMediumHugePagesPrefix))
}

// mountHugePages mounts a file system of huge pages. It holds no more than the pod requests of
// them, also where the kernel has no controller to limit them.
func mountHugePages(pod *corev1.Pod, medium corev1.StorageMedium, dir, options string) error {
	wanted, named := strings.CutPrefix(string(medium), string(corev1.StorageMediumHugePagesPrefix))
	var sizes []string
	for name, q := range resource.PodRequests(pod, resource.PodResourcesOptions{}) {
		if size, ok := strings.CutPrefix(string(name), corev1.ResourceHugePagesPrefix); ok && (!named || size == wanted) {
			sizes = append(sizes, fmt.Sprintf(",pagesize=%s,size=%d", strings.TrimSuffix(size, "i"), q.Value()))
		}
	}
	if len(sizes) != 1 {
		return fmt.Errorf("emptyDir medium %s: the pod must request huge pages of one size that fits it, and requests %d", medium, len(sizes))
	}
	return wrapError("mount hugetlbfs", unix.Mount("hugetlbfs", dir, "hugetlbfs", 0, options+sizes[0]))
}
