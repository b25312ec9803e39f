package sched

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"

	"skein.dev/skein/api/attachment"
	"skein.dev/skein/sched/decide"
)

// selectedNodeAnnotation names the node for which a provisioner shall make a
// claim's volume.
const selectedNodeAnnotation = "volume.kubernetes.io/selected-node"

// checkClaims looks up the pod's volume claims and notes in pod what they
// require of a node. It returns the claims that are bound together with the pod
// (WaitForFirstConsumer), or in blocked why the pod cannot run on any node.
func (s *Scheduler) checkClaims(pod *decide.PodInfo) (pending []*corev1.PersistentVolumeClaim, blocked string) {
	if s.volumes == nil {
		return nil, ""
	}
	pod.VolumeAffinities, pod.UnboundClaims, pod.VolumeZones, pod.ExclusiveClaims, pod.LocalClaims = nil, nil, nil, nil, nil
	for _, name := range attachment.ClaimNames(pod.Object) {
		claim, err := s.volumes.claims.PersistentVolumeClaims(pod.Object.Namespace).Get(name)
		if err != nil {
			return nil, fmt.Sprintf("persistentvolumeclaim %q not found", name)
		}
		if claim.DeletionTimestamp != nil {
			return nil, fmt.Sprintf("persistentvolumeclaim %q is being deleted", name)
		}
		if slices.Contains(claim.Spec.AccessModes, corev1.ReadWriteOncePod) {
			pod.ExclusiveClaims = append(pod.ExclusiveClaims, name)
		}
		if claim.Spec.VolumeName == "" {
			class := s.delayedBindingClass(claim)
			if class == nil {
				return nil, "pod has unbound immediate PersistentVolumeClaims"
			}
			pending = append(pending, claim)
			pod.UnboundClaims = append(pod.UnboundClaims, s.findVolumeCandidates(claim, class))
			continue
		}
		pv, err := s.volumes.volumes.Get(claim.Spec.VolumeName)
		if err != nil {
			return nil, "node(s) unavailable due to one or more pvc(s) bound to non-existent pv(s)"
		}
		sel, err := requiredNodeAffinity(pv)
		if err != nil {
			return nil, fmt.Sprintf("persistentvolume %q has a malformed node affinity", pv.Name)
		}
		if sel != nil {
			pod.VolumeAffinities, pod.LocalClaims = append(pod.VolumeAffinities, sel), append(pod.LocalClaims, name)
		}
		pod.VolumeZones = append(pod.VolumeZones, volumeZones(pv)...)
	}
	pod.VolumeLimits, pod.RequiredDrivers = s.findVolumeLimits(pod.Object), s.findRequiredDrivers(pod.Object)
	return pending, ""
}

// volumeZones returns the zone and region labels of a volume; "__" separates the
// zones of one that spans several.
func volumeZones(pv *corev1.PersistentVolume) []decide.VolumeZone {
	var out []decide.VolumeZone
	for _, key := range decide.VolumeZoneLabels() {
		if v, ok := pv.Labels[key]; ok {
			out = append(out, decide.VolumeZone{Key: key, Values: strings.Split(v, "__")})
		}
	}
	return out
}

// requiredNodeAffinity returns the nodes from which a volume can be used; nil:
// all.
func requiredNodeAffinity(pv *corev1.PersistentVolume) (*nodeaffinity.NodeSelector, error) {
	if pv.Spec.NodeAffinity == nil || pv.Spec.NodeAffinity.Required == nil {
		return nil, nil //nolint:nilnil // documented: everywhere
	}
	return nodeaffinity.NewNodeSelector(pv.Spec.NodeAffinity.Required) //nolint:wrapcheck // the caller names the volume
}

// delayedBindingClass returns the class of a claim whose binding mode is
// WaitForFirstConsumer, nil for other claims.
func (s *Scheduler) delayedBindingClass(claim *corev1.PersistentVolumeClaim) *storagev1.StorageClass {
	if claim.Spec.StorageClassName == nil || *claim.Spec.StorageClassName == "" {
		return nil
	}
	class, err := s.volumes.classes.Get(*claim.Spec.StorageClassName)
	if err != nil || class.VolumeBindingMode == nil || *class.VolumeBindingMode != storagev1.VolumeBindingWaitForFirstConsumer {
		return nil
	}
	return class
}

// noProvisioner is the provisioner of classes whose volumes administrators make.
const noProvisioner = "kubernetes.io/no-provisioner"

// findVolumeCandidates lists the volumes that a claim may be bound to, the smallest
// first.
func (s *Scheduler) findVolumeCandidates(claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) decide.UnboundClaim {
	w := decide.UnboundClaim{
		Provisioned: class.Provisioner != noProvisioner, Topology: allowedTopology(class), SelectedNode: claim.Annotations[selectedNodeAnnotation],
		Name: claim.Name, Bytes: claim.Spec.Resources.Requests.Storage().Value(),
	}
	if w.Provisioned {
		w.Space, w.SpaceKnown = s.nodesWithCapacity(claim, class)
	}
	all, err := s.volumes.volumes.List(labels.Everything())
	if err != nil { // an informer's lister does not fail
		return w
	}
	slices.SortFunc(all, func(a, b *corev1.PersistentVolume) int {
		x, y := a.Spec.Capacity[corev1.ResourceStorage], b.Spec.Capacity[corev1.ResourceStorage]
		return cmp.Or(x.Cmp(y), strings.Compare(a.Name, b.Name))
	})
	for _, pv := range all {
		if !volumeFitsClaim(pv, claim) {
			continue
		}
		if sel, err := requiredNodeAffinity(pv); err == nil {
			if r := pv.Spec.ClaimRef; r != nil && r.UID == claim.UID { // bound to this claim already
				w.Candidates = []decide.VolumeCandidate{{Name: pv.Name, NodeAffinity: sel}}
				return w
			}
			w.Candidates = append(w.Candidates, decide.VolumeCandidate{Name: pv.Name, NodeAffinity: sel})
		}
	}
	return w
}

// nodesWithCapacity returns the places at which the class's driver has room
// for the claim; known is false for drivers that do not say (KEP-1472).
func (s *Scheduler) nodesWithCapacity(claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) (space []decide.StorageCapacity, known bool) {
	driver, err := s.volumes.drivers.Get(class.Provisioner)
	if err != nil || driver.Spec.StorageCapacity == nil || !*driver.Spec.StorageCapacity {
		return nil, false
	}
	all, err := s.volumes.capacities.List(labels.Everything())
	if err != nil { // an informer's lister does not fail
		return nil, false
	}
	want := claim.Spec.Resources.Requests[corev1.ResourceStorage]
	for _, c := range all {
		largest := c.MaximumVolumeSize
		if largest == nil {
			largest = c.Capacity
		}
		if c.StorageClassName != class.Name || c.NodeTopology == nil || largest == nil || largest.Cmp(want) < 0 {
			continue
		}
		if sel, err := metav1.LabelSelectorAsSelector(c.NodeTopology); err == nil {
			space = append(space, decide.StorageCapacity{Nodes: sel, Bytes: max(largest.Value(), cmp.Or(c.Capacity, largest).Value())})
		}
	}
	return space, true
}

// volumeFitsClaim reports whether a volume is available, or bound to this very
// claim, and is as the claim requires.
func volumeFitsClaim(pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) bool {
	if pv.DeletionTimestamp != nil || pv.Spec.StorageClassName != *claim.Spec.StorageClassName {
		return false
	}
	if r := pv.Spec.ClaimRef; r != nil {
		return r.Namespace == claim.Namespace && r.Name == claim.Name && (r.UID == "" || r.UID == claim.UID)
	}
	have, want := pv.Spec.Capacity[corev1.ResourceStorage], claim.Spec.Resources.Requests[corev1.ResourceStorage]
	if pv.Status.Phase != corev1.VolumeAvailable || have.Cmp(want) < 0 || volumeModeOf(pv.Spec.VolumeMode) != volumeModeOf(claim.Spec.VolumeMode) {
		return false
	}
	for _, m := range claim.Spec.AccessModes {
		if !slices.Contains(pv.Spec.AccessModes, m) {
			return false
		}
	}
	sel, err := metav1.LabelSelectorAsSelector(claim.Spec.Selector)
	return claim.Spec.Selector == nil || (err == nil && sel.Matches(labels.Set(pv.Labels)))
}

// volumeModeOf returns the mode with its default.
func volumeModeOf(m *corev1.PersistentVolumeMode) corev1.PersistentVolumeMode {
	if m == nil {
		return corev1.PersistentVolumeFilesystem
	}
	return *m
}

// allowedTopology returns the nodes for which the class may provision volumes;
// nil: all.
func allowedTopology(class *storagev1.StorageClass) *nodeaffinity.NodeSelector {
	if len(class.AllowedTopologies) == 0 {
		return nil
	}
	sel := &corev1.NodeSelector{}
	for _, t := range class.AllowedTopologies {
		var term corev1.NodeSelectorTerm
		for _, e := range t.MatchLabelExpressions {
			term.MatchExpressions = append(term.MatchExpressions, corev1.NodeSelectorRequirement{Key: e.Key, Operator: corev1.NodeSelectorOpIn, Values: e.Values})
		}
		sel.NodeSelectorTerms = append(sel.NodeSelectorTerms, term)
	}
	out, err := nodeaffinity.NewNodeSelector(sel)
	if err != nil { // the API does not accept such a class
		return nil
	}
	return out
}

// bindClaims binds each pending claim to its volume, or names the node to the
// provisioner that will make one. Once all claims are bound, their event has the
// pod decided again.
func (s *session) bindClaims(ctx context.Context, qp *queuedPod, pod *decide.PodInfo, n *decide.Node, pending []*corev1.PersistentVolumeClaim) {
	chosen, ok := decide.AssignVolumes(n, pod)
	copied := slices.IndexFunc(pending, s.scheduler.followsItsSource)
	var err error
	for i := 0; ok && err == nil && i < len(pending); i++ {
		switch claim := pending[i]; {
		case copied >= 0 && i != copied: // it follows the copy, once that is bound
		case chosen[i] != "":
			err = s.bindVolume(ctx, claim, chosen[i])
		case claim.Annotations[selectedNodeAnnotation] == "": // else the provisioner knows its node
			err = s.selectNode(ctx, claim, n.Name)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		s.scheduler.cfg.Kit.Log.WarnContext(ctx, "binding a pod's claims failed", "pod", podKey(pod.Object), "err", err)
		s.queue.requeueWithBackoff(qp, time.Now())
		return
	}
	s.queue.addUnschedulable(qp, []string{decide.RuleVolumes}, time.Now())
}

// localProvisioner makes the volumes on the machines' own disks.
const localProvisioner = "local.skein.dev"

// followsItsSource reports whether a claim is for a copy of a local volume or snapshot. That is
// made on the node of its source, whichever node is selected.
func (s *Scheduler) followsItsSource(claim *corev1.PersistentVolumeClaim) bool {
	class := s.delayedBindingClass(claim)
	return claim.Spec.DataSourceRef != nil && class != nil && class.Provisioner == localProvisioner
}

// bindVolume writes the claim into the volume; the volume controller completes
// the binding.
func (s *session) bindVolume(ctx context.Context, claim *corev1.PersistentVolumeClaim, volume string) error {
	pv, err := s.scheduler.volumes.volumes.Get(volume)
	if err != nil {
		return fmt.Errorf("read volume: %w", err)
	}
	if ref := pv.Spec.ClaimRef; ref != nil && ref.UID == claim.UID {
		return nil // written before; the volume controller completes it
	}
	up := pv.DeepCopy()
	if up.Spec.ClaimRef == nil {
		if up.Annotations == nil {
			up.Annotations = map[string]string{}
		}
		up.Annotations["pv.kubernetes.io/bound-by-controller"] = "yes"
	}
	up.Spec.ClaimRef = &corev1.ObjectReference{
		Kind: "PersistentVolumeClaim", APIVersion: "v1", Namespace: claim.Namespace, Name: claim.Name, UID: claim.UID, ResourceVersion: claim.ResourceVersion,
	}
	call, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if _, err := s.scheduler.cfg.Kit.Client.CoreV1().PersistentVolumes().Update(call, up, metav1.UpdateOptions{}); err != nil {
		return fmt.Errorf("bind volume %s: %w", volume, err)
	}
	return nil
}

// selectNode writes the node for which a volume shall be provisioned into the
// claim.
func (s *session) selectNode(ctx context.Context, claim *corev1.PersistentVolumeClaim, node string) error {
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{
		"uid": claim.UID, "annotations": map[string]string{selectedNodeAnnotation: node},
	}})
	if err != nil {
		return fmt.Errorf("encode patch: %w", err)
	}
	call, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	_, err = s.scheduler.cfg.Kit.Client.CoreV1().PersistentVolumeClaims(claim.Namespace).
		Patch(call, claim.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	if err != nil {
		return fmt.Errorf("patch claim: %w", err)
	}
	return nil
}
