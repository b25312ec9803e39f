package sched

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"skein.dev/skein/api/attachment"
	"skein.dev/skein/sched/decide"
)

// findVolumeLimits returns how many volumes the nodes can attach, as far as the pod's
// claims are concerned; nil if no driver of theirs has a limit.
func (s *Scheduler) findVolumeLimits(pod *corev1.Pod) *decide.VolumeLimits {
	own := attachment.ClaimNames(pod)
	if len(own) == 0 {
		return nil
	}
	out := &decide.VolumeLimits{Nodes: map[string]map[string]int{}, Claims: map[string]decide.AttachedVolume{}}
	limited := map[string]bool{}
	nodes, err := s.volumes.csiNodes.List(labels.Everything())
	if err != nil { // an informer's lister does not fail
		return nil
	}
	for _, n := range nodes {
		for i := range n.Spec.Drivers {
			d := &n.Spec.Drivers[i]
			if d.Allocatable == nil || d.Allocatable.Count == nil {
				continue
			}
			if out.Nodes[n.Name] == nil {
				out.Nodes[n.Name] = map[string]int{}
			}
			out.Nodes[n.Name][d.Name] = int(*d.Allocatable.Count)
			limited[d.Name] = true
		}
	}
	concerned := false
	for _, name := range own {
		c, err := s.volumes.claims.PersistentVolumeClaims(pod.Namespace).Get(name)
		concerned = concerned || err == nil && limited[s.attachedVolume(c).Driver]
	}
	if !concerned {
		return nil
	}
	claims, err := s.volumes.claims.List(labels.Everything())
	if err != nil {
		return nil
	}
	for _, c := range claims {
		if v := s.attachedVolume(c); limited[v.Driver] {
			out.Claims[c.Namespace+"/"+c.Name] = v
		}
	}
	return out
}

// attachedVolume returns the claim's volume. One that is still to be made has the name of
// its claim; without a storage driver there is none.
func (s *Scheduler) attachedVolume(c *corev1.PersistentVolumeClaim) decide.AttachedVolume {
	if c.Spec.VolumeName == "" {
		if class := s.delayedBindingClass(c); class != nil {
			return decide.AttachedVolume{Driver: class.Provisioner, Handle: c.Namespace + "/" + c.Name}
		}
		return decide.AttachedVolume{}
	}
	pv, err := s.volumes.volumes.Get(c.Spec.VolumeName)
	if err != nil || pv.Spec.CSI == nil {
		return decide.AttachedVolume{}
	}
	return decide.AttachedVolume{Driver: pv.Spec.CSI.Driver, Handle: pv.Spec.CSI.VolumeHandle}
}

// findRequiredDrivers returns the drivers of the pod's claims that keep pods off the nodes on
// which they do not run (KEP-5030).
func (s *Scheduler) findRequiredDrivers(pod *corev1.Pod) []decide.RequiredDriver {
	var out []decide.RequiredDriver
	for _, name := range attachment.ClaimNames(pod) {
		claim, err := s.volumes.claims.PersistentVolumeClaims(pod.Namespace).Get(name)
		if err != nil {
			continue
		}
		driver, err := s.volumes.drivers.Get(s.attachedVolume(claim).Driver)
		if err != nil || !ptr.Deref(driver.Spec.PreventPodSchedulingIfMissing, false) {
			continue
		}
		required := decide.RequiredDriver{Name: driver.Name, Nodes: map[string]bool{}}
		nodes, _ := s.volumes.csiNodes.List(labels.Everything()) // an informer's lister does not fail
		for _, n := range nodes {
			required.Nodes[n.Name] = slices.ContainsFunc(n.Spec.Drivers, func(d storagev1.CSINodeDriver) bool { return d.Name == driver.Name })
		}
		out = append(out, required)
	}
	return out
}
