// Package dra has the rules of dynamic resource allocation that the scheduler, the
// controllers and quotas share.
//
// Its invariant: it is pure, so all of them come to the same names and classes.
package dra

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
)

// ClaimName returns the name of the claim that is made for an entry of the pod's
// spec.resourceClaims. It follows from the pod's UID, so a creation whose answer was lost can be
// repeated without making a second claim.
func ClaimName(pod *corev1.Pod, entry string) string {
	return nameClaim(pod, entry, "entry/"+entry)
}

// ExtendedClaimName is [ClaimName] for the one claim that provides the pod's extended resources.
func ExtendedClaimName(pod *corev1.Pod) string {
	return nameClaim(pod, "extended-resources", "extended")
}

// nameClaim returns at most 63 characters, so that the name can be the value of a label.
func nameClaim(pod *corev1.Pod, purpose, salt string) string {
	const room = 53 // for the pod's name and the purpose
	purpose = purpose[:min(len(purpose), max(room/2, room-len(pod.Name)))]
	owner := strings.TrimRight(pod.Name[:min(len(pod.Name), room-len(purpose))], ".-")
	sum := sha256.Sum256([]byte(string(pod.UID) + "/" + salt))
	return owner + "-" + purpose + "-" + hex.EncodeToString(sum[:4])
}

// NewClaim returns an empty claim that belongs to the pod.
func NewClaim(pod *corev1.Pod, name string) *resourcev1.ResourceClaim {
	return &resourcev1.ResourceClaim{ObjectMeta: metav1.ObjectMeta{
		Namespace: pod.Namespace, Name: name, Annotations: map[string]string{},
		OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Pod", Name: pod.Name, UID: pod.UID, Controller: new(true)}},
	}}
}

// ReferTo returns the entry of status.reservedFor that stands for the pod.
func ReferTo(pod *corev1.Pod) resourcev1.ResourceClaimConsumerReference {
	return resourcev1.ResourceClaimConsumerReference{Resource: "pods", Name: pod.Name, UID: pod.UID}
}

// IsPod reports whether an entry of status.reservedFor stands for a pod.
func IsPod(ref resourcev1.ResourceClaimConsumerReference) bool {
	return ref.APIGroup == "" && ref.Resource == "pods"
}

// IsExtendedClaimOf reports whether the claim is the one that provides the pod's extended resources.
func IsExtendedClaimOf(c *resourcev1.ResourceClaim, pod *corev1.Pod) bool {
	return metav1.IsControlledBy(c, pod) && c.Name == ExtendedClaimName(pod)
}

// FindClass returns the class whose devices a pod gets when it asks for an extended resource
// (KEP-5004), nil if there is none. Of several that name the resource the newest counts, then the
// first by name.
func FindClass(classes []*resourcev1.DeviceClass, resource corev1.ResourceName) (found *resourcev1.DeviceClass) {
	for _, c := range classes {
		if string(resource) == resourcev1.ResourceDeviceClassPrefix+c.Name {
			return c
		}
		if ptr.Deref(c.Spec.ExtendedResourceName, "") != string(resource) {
			continue
		}
		if found == nil || found.CreationTimestamp.Before(&c.CreationTimestamp) ||
			found.CreationTimestamp.Equal(&c.CreationTimestamp) && c.Name < found.Name {
			found = c
		}
	}
	return found
}

// Device identifies a device.
type Device struct{ Driver, Pool, Name string }

// IsSelectedBy reports whether the rule taints the device. One without a selector taints none.
func (d Device) IsSelectedBy(rule *resourcev1.DeviceTaintRule) bool {
	s := rule.Spec.DeviceSelector
	return s != nil && ptr.Deref(s.Driver, d.Driver) == d.Driver && ptr.Deref(s.Pool, d.Pool) == d.Pool && ptr.Deref(s.Device, d.Name) == d.Name
}
