package cri

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/version"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// podNeeds are the features that a pod asks for and not every runtime has. One that lacks them
// does not refuse the pod: it does not know the fields, and runs it with less protection.
type podNeeds struct {
	userNamespace, recursiveReadOnly, strictGroups, imageVolumes, cdi bool
}

func listNeeds(pod *corev1.Pod) (n podNeeds) {
	s := &pod.Spec
	n.userNamespace = s.HostUsers != nil && !*s.HostUsers
	if c := s.SecurityContext; c != nil && c.SupplementalGroupsPolicy != nil {
		n.strictGroups = *c.SupplementalGroupsPolicy == corev1.SupplementalGroupsPolicyStrict
	}
	n.imageVolumes = slices.ContainsFunc(s.Volumes, func(v corev1.Volume) bool { return v.Image != nil })
	n.cdi = len(s.ResourceClaims) > 0 || pod.Status.ExtendedResourceClaimStatus != nil
	for _, c := range slices.Concat(s.InitContainers, s.Containers) {
		n.recursiveReadOnly = n.recursiveReadOnly || slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool {
			return m.RecursiveReadOnly != nil && *m.RecursiveReadOnly == corev1.RecursiveReadOnlyEnabled
		})
	}
	return n
}

// CheckFeatures returns why a handler of the runtime cannot give a pod what it asks for, nil if it
// can. handler "" is the default.
func (c *Client) CheckFeatures(ctx context.Context, pod *corev1.Pod, handler string) error {
	needs := listNeeds(pod)
	if needs == (podNeeds{}) {
		return nil
	}
	h, err := c.Health(ctx)
	if err != nil {
		return fmt.Errorf("read the runtime's features: %w", err)
	}
	return h.checkNeeds(needs, handler)
}

func (h Health) checkNeeds(n podNeeds, handler string) error {
	var has *runtimeapi.RuntimeHandlerFeatures
	if i := slices.IndexFunc(h.Handlers, func(r *runtimeapi.RuntimeHandler) bool { return r.Name == handler }); i >= 0 {
		has = h.Handlers[i].Features
	}
	who := "runtime"
	if handler != "" {
		who = fmt.Sprintf("RuntimeClass handler %q", handler)
	}
	switch {
	case n.userNamespace && !has.GetUserNamespaces():
		return fmt.Errorf("can't set `spec.hostUsers: false`, %s does not support user namespaces", who)
	case n.recursiveReadOnly && !has.GetRecursiveReadOnlyMounts():
		return fmt.Errorf("can't set `recursiveReadOnly: Enabled`, %s does not support recursive read-only mounts", who)
	case n.strictGroups && !h.Features.GetSupplementalGroupsPolicy():
		return errors.New("can't set `supplementalGroupsPolicy: Strict`, runtime does not support it")
	case n.imageVolumes && h.isContainerdBefore(2, 1):
		return fmt.Errorf("can't mount a volume of type `image`, containerd %s is older than 2.1", h.Version)
	case n.cdi && h.isContainerdBefore(1, 7):
		return fmt.Errorf("can't provide the devices of resource claims, containerd %s is older than 1.7 and has no CDI", h.Version)
	}
	return nil
}

// isContainerdBefore compares the runtime's version, for the features that CRI does not report.
func (h Health) isContainerdBefore(major, minor uint) bool {
	v, err := version.ParseGeneric(h.Version)
	return h.Name == "containerd" && err == nil && v.LessThan(version.MajorMinor(major, minor))
}
