package admit

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/admission"
	genericregistry "k8s.io/apiserver/pkg/registry/generic/registry"
	kubeletapis "k8s.io/kubelet/pkg/apis"

	meshv1 "skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/peerid"
	"skein.dev/skein/api/podrefs"
	"skein.dev/skein/apiserver/authz"
)

// nodeRestriction lets a kubelet write only its own objects. The node
// authorizer cannot do it: it does not see what a request writes. It runs
// before defaults are set, and again after mutating webhooks.
func (c Config) nodeRestriction(ctx context.Context, a admission.Attributes) error {
	node, ok := authz.NodeName(a.GetUserInfo())
	if !ok {
		return nil
	}
	if node == "" {
		return newForbidden(a, "could not determine node from user %q", a.GetUserInfo().GetName())
	}
	switch a.GetResource().GroupResource().String() {
	case "nodes":
		if err := restrictNode(node, a); err != nil {
			return err
		}
		peer, _ := c.Reader.Get(meshv1.SchemeGroupVersion.Group+"/peers", "", node).(*meshv1.Peer)
		return cmp.Or(restrictRegistration(node, peer, a), restrictPodCIDRs(node, peer, a))
	case "pods":
		return c.restrictPod(ctx, node, a)
	case "persistentvolumeclaims":
		return restrictClaim(node, a)
	case "serviceaccounts":
		return c.restrictToken(ctx, node, a)
	case "podcertificaterequests.certificates.k8s.io":
		return c.restrictPodCertificate(ctx, node, a)
	case "leases.coordination.k8s.io":
		if a.GetNamespace() != corev1.NamespaceNodeLease {
			return newForbidden(a, "can only access leases in the %q system namespace", corev1.NamespaceNodeLease)
		}
		return requireNodeName(node, "node lease", a)
	case "csinodes.storage.k8s.io":
		if a.GetSubresource() != "" {
			return newForbidden(a, "unexpected subresource %q", a.GetSubresource()) // kubelets write no subresource of it
		}
		return requireNodeName(node, "CSINode", a)
	case "resourceslices.resource.k8s.io":
		return restrictSlice(node, a)
	case "certificatesigningrequests.certificates.k8s.io":
		return restrictRequest(node, a)
	}
	return nil
}

// requireNodeName demands that an object have the node's name.
func requireNodeName(node, what string, a admission.Attributes) error {
	name := a.GetName()
	if a.GetOperation() == admission.Create {
		m, err := meta.Accessor(a.GetObject())
		if err != nil {
			return newForbidden(a, "unable to access the object name")
		}
		name = m.GetName()
	}
	if name != node {
		return newForbidden(a, "can only access %s with the same name as the requesting node", what)
	}
	return nil
}

func restrictNode(node string, a admission.Attributes) error {
	n, _ := a.GetObject().(*corev1.Node)
	name := a.GetName()
	if a.GetOperation() == admission.Create && n != nil {
		name = n.Name
	}
	if name != node {
		return newForbidden(a, "node %q is not allowed to modify node %q", node, name)
	}
	if a.GetOperation() == admission.Delete {
		return nil
	}
	if n == nil {
		return newForbidden(a, "unexpected type %T", a.GetObject())
	}
	old, update := a.GetOldObject().(*corev1.Node)
	if !update {
		old = &corev1.Node{}
	}
	switch {
	case update && n.ResourceVersion != "" && n.ResourceVersion != old.ResourceVersion:
		// The registry would refuse it, but only later: what others have changed since is not the node's doing.
		return apierrors.NewConflict(corev1.Resource("nodes"), node, errors.New(genericregistry.OptimisticLockErrorMsg))
	case n.Spec.ConfigSource != nil && !equality.Semantic.DeepEqual(n.Spec.ConfigSource, old.Spec.ConfigSource):
		return newForbidden(a, "node %q is not allowed to update configSource to a new non-nil configSource", node)
	case update && !equality.Semantic.DeepEqual(n.Spec.Taints, old.Spec.Taints):
		return newForbidden(a, "node %q is not allowed to modify taints", node)
	case update && !equality.Semantic.DeepEqual(n.OwnerReferences, old.OwnerReferences):
		return newForbidden(a, "node %q is not allowed to modify ownerReferences", node)
	}
	if bad := forbiddenLabels(n.Labels, old.Labels); len(bad) > 0 {
		if !update {
			return newForbidden(a, "node %q is not allowed to set the following labels: %s", node, strings.Join(bad, ", "))
		}
		return newForbidden(a, "is not allowed to modify labels: %s", strings.Join(bad, ", "))
	}
	return nil
}

// restrictRegistration keeps a machine that leaves from making its Node again: that would stay, and keep the name
// from the next machine. A worker's certificate is revoked only a moment after its Peer has gone.
func restrictRegistration(node string, peer *meshv1.Peer, a admission.Attributes) error {
	isWorker := slices.Contains(a.GetUserInfo().GetGroups(), peerid.WorkersGroup)
	if a.GetOperation() == admission.Create && (peer == nil && isWorker || peer != nil && peer.Spec.Leaving) {
		return newForbidden(a, "node %q is leaving the cluster", node)
	}
	return nil
}

// restrictPodCIDRs lets a machine name no ranges but those that the mesh has given it. A cloud's
// controller leads each to the machine, and so do some network plugins.
func restrictPodCIDRs(node string, peer *meshv1.Peer, a admission.Attributes) error {
	n, _ := a.GetObject().(*corev1.Node)
	if old, update := a.GetOldObject().(*corev1.Node); n == nil || peer == nil || update && old.Spec.PodCIDR != "" { // then they cannot change
		return nil
	}
	for _, cidr := range append([]string{n.Spec.PodCIDR}, n.Spec.PodCIDRs...) {
		if cidr != "" && !slices.Contains(peer.Spec.PodCIDRs, cidr) {
			return newForbidden(a, "node %q is not allowed to have the pod CIDR %s", node, cidr)
		}
	}
	return nil
}

// forbiddenLabels returns the changed labels by which a node could attract
// pods.
func forbiddenLabels(now, before map[string]string) (bad []string) {
	all := maps.Clone(before)
	if all == nil {
		all = map[string]string{}
	}
	maps.Copy(all, now)
	for _, key := range slices.Sorted(maps.Keys(all)) {
		is, ok := now[key]
		was, had := before[key]
		domain, _, prefixed := strings.Cut(key, "/")
		if ok && had && is == was || !prefixed {
			continue
		}
		kubernetes := isSubdomain(domain, "kubernetes.io") || isSubdomain(domain, "k8s.io")
		if isSubdomain(domain, corev1.LabelNamespaceNodeRestriction) || kubernetes && !kubeletapis.IsKubeletLabel(key) {
			bad = append(bad, key)
		}
	}
	return bad
}

func isSubdomain(domain, parent string) bool {
	return domain == parent || strings.HasSuffix(domain, "."+parent)
}

func restrictClaim(node string, a admission.Attributes) error {
	old, ok1 := a.GetOldObject().(*corev1.PersistentVolumeClaim)
	claim, ok2 := a.GetObject().(*corev1.PersistentVolumeClaim)
	if a.GetSubresource() != "status" || !ok1 || !ok2 {
		return newForbidden(a, "may only update PVC status")
	}
	rest := func(c *corev1.PersistentVolumeClaim) *corev1.PersistentVolumeClaim {
		c = c.DeepCopy()
		c.ResourceVersion, c.ManagedFields = "", nil
		c.Status.Capacity, c.Status.Conditions = nil, nil
		c.Status.AllocatedResources, c.Status.AllocatedResourceStatuses = nil, nil
		return c
	}
	if !equality.Semantic.DeepEqual(rest(old), rest(claim)) {
		return newForbidden(a, "node %q is not allowed to update fields other than status.quantity and status.conditions", node)
	}
	return nil
}

func restrictSlice(node string, a admission.Attributes) error {
	obj, what := a.GetObject(), "create"
	switch a.GetOperation() {
	case admission.Create:
	case admission.Delete:
		obj, what = a.GetOldObject(), "delete"
	default:
		return nil // the node authorizer has checked the object
	}
	s, ok := obj.(*resourcev1.ResourceSlice)
	if !ok || s.Spec.NodeName == nil || *s.Spec.NodeName != node {
		return newForbidden(a, "can only %s ResourceSlice with the same NodeName as the requesting node", what)
	}
	return nil
}

// restrictRequest lets a node request kubelet certificates only in its own
// name. A worker gets its client certificates from the full peers: by their key they
// lose their worth when it is removed, and one of another key would not.
func restrictRequest(node string, a admission.Attributes) error {
	if a.GetOperation() != admission.Create {
		return nil
	}
	csr, ok := a.GetObject().(*certificatesv1.CertificateSigningRequest)
	if !ok {
		return newForbidden(a, "unexpected type %T", a.GetObject())
	}
	client := csr.Spec.SignerName == certificatesv1.KubeAPIServerClientKubeletSignerName || csr.Spec.SignerName == certificatesv1.KubeAPIServerClientSignerName
	if client && slices.Contains(a.GetUserInfo().GetGroups(), peerid.WorkersGroup) {
		return newForbidden(a, "worker %q may not request client certificates: the cluster renews them automatically", node)
	}
	if csr.Spec.SignerName != certificatesv1.KubeletServingSignerName && csr.Spec.SignerName != certificatesv1.KubeAPIServerClientKubeletSignerName {
		return nil
	}
	request, err := parseRequest(csr.Spec.Request)
	if err != nil {
		return newForbidden(a, "unable to parse csr: %w", err)
	}
	if request.Subject.CommonName != "system:node:"+node {
		return newForbidden(a, "can only create a node CSR with CN=system:node:%s", node)
	}
	return nil
}

func (c Config) restrictPod(ctx context.Context, node string, a admission.Attributes) error {
	switch a.GetSubresource() {
	case "":
		switch a.GetOperation() {
		case admission.Create:
			return c.restrictMirrorPod(node, a)
		case admission.Delete:
			return c.requirePodOnNode(ctx, node, "delete pods", a.GetName(), a)
		}
		return newForbidden(a, "unexpected operation %q, node %q can only create and delete mirror pods", a.GetOperation(), node)
	case "status":
		return restrictPodStatus(node, a)
	case "eviction":
		name := a.GetName()
		if e, ok := a.GetObject().(*policyv1.Eviction); ok && name == "" {
			name = e.Name
		}
		return c.requirePodOnNode(ctx, node, "evict pods", name, a)
	}
	return newForbidden(a, "unexpected pod subresource %q, only 'status' and 'eviction' are allowed", a.GetSubresource())
}

func (c Config) requirePodOnNode(ctx context.Context, node, what, name string, a admission.Attributes) error {
	p, err := c.findPod(ctx, a.GetNamespace(), name)
	if err != nil {
		return err
	}
	if p.Spec.NodeName != node {
		return newForbidden(a, "node %q can only %s with spec.nodeName set to itself", node, what)
	}
	return nil
}

// findPod returns a pod or NotFound. If the replica has none it may be late:
// without catching up, the request would reach a pod that was never checked.
func (c Config) findPod(ctx context.Context, namespace, name string) (*corev1.Pod, error) {
	if p := c.Reader.Pod(namespace, name); p != nil {
		return p, nil
	}
	if err := c.Reader.CatchUp(ctx); err != nil {
		return nil, err
	}
	if p := c.Reader.Pod(namespace, name); p != nil {
		return p, nil
	}
	return nil, apierrors.NewNotFound(corev1.Resource("pods"), name)
}

func restrictPodStatus(node string, a admission.Attributes) error {
	old, ok1 := a.GetOldObject().(*corev1.Pod)
	p, ok2 := a.GetObject().(*corev1.Pod)
	if !ok1 || !ok2 {
		return newForbidden(a, "unexpected type %T", a.GetObject())
	}
	was, is := &old.Status, &p.Status
	switch {
	case old.Spec.NodeName != node:
		return newForbidden(a, "node %q can only update pod status for pods with spec.nodeName set to itself", node)
	case !maps.Equal(old.Labels, p.Labels):
		return newForbidden(a, "node %q cannot update labels through pod status", node)
	case !equality.Semantic.DeepEqual(was.ResourceClaimStatuses, is.ResourceClaimStatuses):
		return newForbidden(a, "node %q cannot update resource claim statues", node)
	case !equality.Semantic.DeepEqual(was.ExtendedResourceClaimStatus, is.ExtendedResourceClaimStatus):
		return newForbidden(a, "node %q cannot update extended resource claim status", node)
	case !equality.Semantic.DeepEqual(was.NodeAllocatableResourceClaimStatuses, is.NodeAllocatableResourceClaimStatuses):
		return newForbidden(a, "node %q cannot update node allocatable resource claim statuses", node)
	}
	return nil
}

// restrictMirrorPod lets a node create mirror pods of its static pods. They may
// refer to no object of the API, because that would give the node access to it.
func (c Config) restrictMirrorPod(node string, a admission.Attributes) error {
	p, ok := a.GetObject().(*corev1.Pod)
	if !ok {
		return newForbidden(a, "unexpected type %T", a.GetObject())
	}
	if _, mirror := p.Annotations[corev1.MirrorPodAnnotationKey]; !mirror {
		return newForbidden(a, "pod does not have %q annotation, node %q can only create mirror pods", corev1.MirrorPodAnnotationKey, node)
	}
	if p.Spec.NodeName != node {
		return newForbidden(a, "node %q can only create pods with spec.nodeName set to itself", node)
	}
	if len(p.OwnerReferences) != 1 {
		return newForbidden(a, "node %q can only create pods with a single owner reference set to itself", node)
	}
	if why := c.whyForeignOwner(node, p.OwnerReferences[0]); why != "" {
		return newForbidden(a, "node %q %s", node, why)
	}
	if what := firstReferencedResource(p); what != "" {
		return newForbidden(a, "node %q can not create pods that reference %s", node, what)
	}
	return nil
}

// whyForeignOwner returns why the owner reference is not the node's own, "" if it
// is.
func (c Config) whyForeignOwner(node string, o metav1.OwnerReference) (why string) {
	n := c.Reader.Node(node)
	switch {
	case o.APIVersion != "v1" || o.Kind != "Node" || o.Name != node:
		return "can only create pods with an owner reference set to itself"
	case o.Controller == nil || !*o.Controller:
		return "can only create pods with a controller owner reference set to itself"
	case o.BlockOwnerDeletion != nil && *o.BlockOwnerDeletion:
		return "must not set blockOwnerDeletion on an owner reference"
	case n == nil || n.UID != o.UID:
		return "UID mismatch: it is not that of the owner reference"
	}
	return ""
}

// firstReferencedResource returns a resource of the API to which the pod refers, ""
// if there is none.
func firstReferencedResource(p *corev1.Pod) string {
	switch {
	case p.Spec.ServiceAccountName != "":
		return "serviceaccounts"
	case len(podrefs.Secrets(p)) > 0:
		return "secrets"
	case len(podrefs.ConfigMaps(p)) > 0:
		return "configmaps"
	case len(p.Spec.ResourceClaims) > 0:
		return "resourceclaims"
	case p.Spec.SchedulingGroup != nil: // it would count as a member, and take the others along when preempted
		return "podgroups"
	}
	for i := range p.Spec.Volumes {
		switch v := &p.Spec.Volumes[i].VolumeSource; {
		case v.CSI != nil:
			return "csidrivers (via CSI volumes)"
		case v.Glusterfs != nil:
			return "endpoints (via glusterFS volumes)"
		case v.PersistentVolumeClaim != nil:
			return "persistentvolumeclaims"
		case v.Ephemeral != nil:
			return "persistentvolumeclaims (via ephemeral volumes)"
		case v.Projected != nil:
			for _, s := range v.Projected.Sources {
				switch {
				case s.ServiceAccountToken != nil:
					return "serviceaccounts (via projected volumes)"
				case s.ClusterTrustBundle != nil:
					return "clustertrustbundles"
				case s.PodCertificate != nil:
					return "podcertificates"
				}
			}
		}
	}
	return ""
}
