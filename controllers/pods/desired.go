package pods

import (
	"strconv"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/utils/ptr"
)

// DesiredReplicasAnnotation on a ReplicaSet has the size of its Deployment for which it was last scaled; of one
// that is spread over clusters, this cluster's share.
const DesiredReplicasAnnotation = "deployment.kubernetes.io/desired-replicas"

// ReadDesiredReplicas returns that size, or the ReplicaSet's own if it has none.
func ReadDesiredReplicas(s *appsv1.ReplicaSet) int32 {
	if n, err := strconv.ParseInt(s.Annotations[DesiredReplicasAnnotation], 10, 32); err == nil {
		return int32(n)
	}
	return ptr.Deref(s.Spec.Replicas, 1)
}
