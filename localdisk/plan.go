package localdisk

import (
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// The annotations and the finalizer are those of upstream's external
// provisioner, so that tools which know its volumes know ours.
const (
	selectedNode      = "volume.kubernetes.io/selected-node"
	claimProvisioner  = "volume.kubernetes.io/storage-provisioner"
	provisionedBy     = "pv.kubernetes.io/provisioned-by"
	volumeFinalizer   = "external-provisioner.volume.kubernetes.io/finalizer"
	parameterFSType   = "csi.storage.k8s.io/fstype"
	reservedParameter = "csi.storage.k8s.io/"
)

// provisionerOf returns who is asked to make the claim's volume.
func provisionerOf(c *corev1.PersistentVolumeClaim) string { return c.Annotations[claimProvisioner] }

// nodeOf returns the node that has a volume of this driver.
func nodeOf(pv *corev1.PersistentVolume) string {
	if pv.Spec.NodeAffinity == nil || pv.Spec.NodeAffinity.Required == nil {
		return ""
	}
	for _, t := range pv.Spec.NodeAffinity.Required.NodeSelectorTerms {
		for _, e := range t.MatchExpressions {
			if e.Key == TopologyKey && len(e.Values) == 1 {
				return e.Values[0]
			}
		}
	}
	return ""
}

// isAbandoned reports whether somebody has deleted the record of a volume whose data
// are to be kept, and no claim has it.
func isAbandoned(pv *corev1.PersistentVolume) bool {
	return pv.DeletionTimestamp != nil && pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain &&
		pv.Status.Phase != corev1.VolumeBound && pv.Annotations[provisionedBy] == DriverName
}

// wantsGrowth reports whether a bound claim asks for more than its volume has.
func wantsGrowth(c *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) bool {
	want, have := c.Spec.Resources.Requests[corev1.ResourceStorage], pv.Spec.Capacity[corev1.ResourceStorage]
	return pv.Spec.ClaimRef != nil && pv.Spec.ClaimRef.UID == c.UID && want.Cmp(have) > 0
}

// volumeNameOf returns the name that a claim's volume is made under.
func volumeNameOf(c *corev1.PersistentVolumeClaim) string { return volumePrefix + string(c.UID) }

// hasGrownUnnoticed reports whether the volume is larger than its file system, and the
// kubelet has not been told to grow that.
func hasGrownUnnoticed(c *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) bool {
	is, was := pv.Spec.Capacity[corev1.ResourceStorage], c.Status.Capacity[corev1.ResourceStorage]
	return c.Status.Phase == corev1.ClaimBound && is.Cmp(was) > 0 && !slices.ContainsFunc(c.Status.Conditions, isResizePending)
}

func isResizePending(c corev1.PersistentVolumeClaimCondition) bool {
	return c.Type == corev1.PersistentVolumeClaimFileSystemResizePending
}

// volumeRequest translates a claim for the driver.
func volumeRequest(c *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, node string) *csi.CreateVolumeRequest {
	capability := &csi.VolumeCapability{AccessMode: &csi.VolumeCapability_AccessMode{Mode: csi.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER}}
	for _, m := range c.Spec.AccessModes {
		switch m {
		case corev1.ReadWriteMany:
			capability.AccessMode.Mode = csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER
		case corev1.ReadOnlyMany:
			capability.AccessMode.Mode = csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY
		default:
		}
	}
	if isBlock(c) {
		capability.AccessType = &csi.VolumeCapability_Block{Block: &csi.VolumeCapability_BlockVolume{}}
	} else {
		capability.AccessType = &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{
			FsType: class.Parameters[parameterFSType], MountFlags: class.MountOptions,
		}}
	}
	size := c.Spec.Resources.Requests[corev1.ResourceStorage]
	return &csi.CreateVolumeRequest{
		Name: volumeNameOf(c), VolumeCapabilities: []*csi.VolumeCapability{capability}, Parameters: parametersOf(class),
		CapacityRange:             &csi.CapacityRange{RequiredBytes: size.Value()},
		AccessibilityRequirements: &csi.TopologyRequirement{Requisite: []*csi.Topology{{Segments: map[string]string{TopologyKey: node}}}},
	}
}

// withoutReserved returns the parameters of a class that are meant for the driver.
func withoutReserved(parameters map[string]string) map[string]string {
	out := maps.Clone(parameters)
	maps.DeleteFunc(out, func(k, _ string) bool { return strings.HasPrefix(k, reservedParameter) })
	return out
}

func isBlock(c *corev1.PersistentVolumeClaim) bool {
	return c.Spec.VolumeMode != nil && *c.Spec.VolumeMode == corev1.PersistentVolumeBlock
}

// newVolume describes to the cluster what the driver has made for a claim.
func newVolume(c *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, v *csi.Volume, node string) *corev1.PersistentVolume {
	policy := corev1.PersistentVolumeReclaimDelete
	if class.ReclaimPolicy != nil {
		policy = *class.ReclaimPolicy
	}
	source := &corev1.CSIPersistentVolumeSource{Driver: DriverName, VolumeHandle: v.VolumeId, VolumeAttributes: v.VolumeContext}
	if !isBlock(c) {
		if source.FSType = class.Parameters[parameterFSType]; source.FSType == "" {
			source.FSType = "ext4"
		}
	}
	annotations := map[string]string{provisionedBy: DriverName}
	if grace := chooseGrace(c, class); grace != "" {
		annotations[annotationGrace] = grace
	}
	return &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: v.VolumeId, Annotations: annotations, Finalizers: []string{volumeFinalizer}},
		Spec: corev1.PersistentVolumeSpec{
			Capacity:               corev1.ResourceList{corev1.ResourceStorage: *resource.NewQuantity(v.CapacityBytes, resource.BinarySI)},
			PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: source},
			AccessModes:            c.Spec.AccessModes, VolumeMode: c.Spec.VolumeMode, MountOptions: class.MountOptions,
			PersistentVolumeReclaimPolicy: policy, StorageClassName: class.Name,
			ClaimRef: &corev1.ObjectReference{
				Kind: "PersistentVolumeClaim", APIVersion: "v1", Namespace: c.Namespace, Name: c.Name, UID: c.UID, ResourceVersion: c.ResourceVersion,
			},
			NodeAffinity: &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
				MatchExpressions: []corev1.NodeSelectorRequirement{{Key: TopologyKey, Operator: corev1.NodeSelectorOpIn, Values: []string{node}}},
			}}}},
		},
	}
}

// allowsNode reports whether volumes of the class may be on the node.
func allowsNode(class *storagev1.StorageClass, n *corev1.Node) bool {
	return len(class.AllowedTopologies) == 0 || slices.ContainsFunc(class.AllowedTopologies, func(t corev1.TopologySelectorTerm) bool {
		return len(t.MatchLabelExpressions) > 0 && !slices.ContainsFunc(t.MatchLabelExpressions, func(e corev1.TopologySelectorLabelRequirement) bool {
			return !slices.Contains(e.Values, n.Labels[e.Key])
		})
	})
}

// chooseNodeByHash returns the node with the highest hash for key among those that
// have the driver, "" if none has.
func chooseNodeByHash(key string, nodes []*corev1.Node) (best string) {
	top := uint64(0)
	for _, n := range nodes {
		if n.Labels[TopologyKey] == "" {
			continue
		}
		h := fnv.New64a()
		_, _ = fmt.Fprint(h, key, "/", n.Name) // a hash takes everything
		if s := h.Sum64(); best == "" || s > top || s == top && n.Name < best {
			best, top = n.Name, s
		}
	}
	return best
}
