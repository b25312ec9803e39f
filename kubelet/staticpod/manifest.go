// Package staticpod reads the manifests of static pods, from files and from a URL.
//
// Its invariant: a pod's UID depends on its manifest, its origin and its node alone, so
// that it restarts when the manifest changes, and not when the daemon does.
package staticpod

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/api/mirrorpod"
	"skein.dev/skein/kubelet/spec"
)

// The values of mirrorpod.SourceAnnotation.
const (
	fromFile = "file"
	fromURL  = "http"
)

// decodeManifest returns the pods of a manifest: one Pod, or a PodList.
func (s *Source) decodeManifest(origin string, manifest []byte) ([]*corev1.Pod, error) {
	raw, err := yaml.YAMLToJSON(manifest) // with sorted keys: comments and layout do not change the UID
	if err != nil {
		return nil, err
	}
	var list struct {
		metav1.TypeMeta
		Items []json.RawMessage `json:"items"`
	}
	if json.Unmarshal(raw, &list) != nil || list.APIVersion != "v1" || list.Kind != "Pod" && list.Kind != "PodList" {
		return nil, errors.New("want apiVersion v1 and kind Pod or PodList")
	}
	if list.Kind == "Pod" {
		list.Items = []json.RawMessage{raw}
	}
	var out []*corev1.Pod
	for _, item := range list.Items {
		pod := &corev1.Pod{}
		if err := yaml.UnmarshalStrict(item, pod); err != nil {
			return nil, err
		}
		sum := sha256.Sum256(fmt.Appendf(nil, "%s\x00%s\x00%s", s.Node, origin, item))
		if err := s.completePod(pod, types.UID(hex.EncodeToString(sum[:16])), origin); err != nil {
			return nil, fmt.Errorf("pod %s: %w", pod.Name, err)
		}
		out = append(out, pod)
	}
	return out, nil
}

// completePod makes of a manifest's pod one of this node, or returns why it cannot be.
func (s *Source) completePod(pod *corev1.Pod, uid types.UID, origin string) error {
	switch what := findAPIReference(pod); {
	case pod.Name == "":
		return errors.New("it needs a name")
	case isControlPlane(pod):
		return errors.New("it belongs to another cluster's control plane, and a peer has its own")
	case what != "":
		return fmt.Errorf("a static pod cannot refer to %s", what)
	}
	pod.ObjectMeta = metav1.ObjectMeta{
		Name: pod.Name + "-" + s.Node, Namespace: pod.Namespace, UID: uid, Generation: 1, Labels: pod.Labels, Annotations: pod.Annotations,
	}
	if pod.Namespace == "" {
		pod.Namespace = metav1.NamespaceDefault
	}
	source := fromURL
	if origin != s.urlOrigin() {
		source = fromFile
		pod.Spec.Tolerations = append(pod.Spec.Tolerations, corev1.Toleration{Operator: corev1.TolerationOpExists, Effect: corev1.TaintEffectNoExecute})
	}
	metav1.SetMetaDataAnnotation(&pod.ObjectMeta, mirrorpod.SourceAnnotation, source)
	metav1.SetMetaDataAnnotation(&pod.ObjectMeta, mirrorpod.HashAnnotation, string(uid))
	delete(pod.Annotations, corev1.MirrorPodAnnotationKey)
	pod.Spec.NodeName, pod.Status = s.Node, corev1.PodStatus{Phase: corev1.PodPending}
	// The API's admission would look it up; these two classes are in every cluster.
	builtIn := map[string]int32{"system-cluster-critical": 2_000_000_000, "system-node-critical": 2_000_001_000}
	if priority, known := builtIn[pod.Spec.PriorityClassName]; known && pod.Spec.Priority == nil {
		pod.Spec.Priority = &priority
	}
	if s.Prepare == nil {
		return nil
	}
	return s.Prepare(pod)
}

// isControlPlane reports whether the pod is one of those that kubeadm writes on a
// master. They would take the peer's port, or run the old cluster beside the mesh.
func isControlPlane(pod *corev1.Pod) bool {
	return pod.Namespace == metav1.NamespaceSystem &&
		slices.Contains([]string{"etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"}, pod.Name)
}

// findAPIReference returns a kind of object of the API that the pod needs, or "". A node
// may read only those of pods that the API has bound to it.
func findAPIReference(pod *corev1.Pod) string {
	for r := range spec.References(pod) {
		return "a " + r.Kind
	}
	switch s := &pod.Spec; {
	case s.ServiceAccountName != "" || s.DeprecatedServiceAccount != "":
		return "a service account"
	case len(s.ImagePullSecrets) > 0:
		return "a pull secret"
	case len(s.ResourceClaims) > 0:
		return "a resource claim"
	case s.SchedulingGroup != nil:
		return "a pod group"
	}
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		projects := v.Projected != nil && slices.ContainsFunc(v.Projected.Sources, func(p corev1.VolumeProjection) bool { return p.DownwardAPI == nil })
		if projects || v.PersistentVolumeClaim != nil || v.Ephemeral != nil || v.CSI != nil {
			return "the objects behind volume " + v.Name
		}
	}
	return ""
}

// NewMirror returns the pod that stands for a static one in the API.
func NewMirror(pod *corev1.Pod, node *corev1.Node) *corev1.Pod {
	m := pod.DeepCopy()
	m.UID, m.Status = "", corev1.PodStatus{}
	m.Annotations[corev1.MirrorPodAnnotationKey] = string(pod.UID)
	m.OwnerReferences = []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: node.Name, UID: node.UID, Controller: new(true)}}
	return m
}
