package storage

import (
	"context"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/endpoints/request"
)

// reasonQuota is the reason of a write that the quota refuses.
const reasonQuota metav1.StatusReason = "InsufficientStorage"

const (
	// smallObject is the least that an object counts in the size of the store. So one that stays
	// within it, as Leases do, can change without growing the store.
	smallObject = 1 << 10
	// smallGrowth is what an edit may add to an object within the reserve. To scale a Deployment
	// down is one: it adds to the managedFields.
	smallGrowth = 1 << 10
	// reservePart is the part of the quota that lies beyond it, for such edits.
	reservePart = 4
	// podReservePart is the part of the quota that lies beyond it for the pods that controllers make.
	podReservePart = 10
	// quotaPerPod gives the pods that a namespace may have to get more in that reserve: some hundreds at
	// least. With wrong replicas it would otherwise use up what all others need to replace theirs.
	quotaPerPod = 256 << 10
)

// pendingWrite is a write that is about to be proposed.
type pendingWrite struct {
	key     string
	creates bool
	// Of an update: the bytes of its key and new value, and those that it adds.
	size, growth int
}

// checkQuota refuses a write that would grow a store that has reached its quota. It goes by this
// replica, before the proposal: writes that are under way may take the store past the quota.
func (s *Storage) checkQuota(ctx context.Context, w pendingWrite) error {
	if s.measureStore == nil || !w.creates && (w.growth <= 0 || w.size <= smallObject) {
		return nil
	}
	used, quota := s.measureStore()
	if quota == 0 || used < quota || isEssential(ctx, s.resource.String(), w.creates) {
		return nil
	}
	if !w.creates && w.growth <= smallGrowth && used < quota+quota/reservePart {
		return nil
	}
	if w.creates && used < quota+quota/podReservePart && s.mayUsePodReserve(ctx, w.key, quota) {
		return nil
	}
	return statusError(http.StatusInsufficientStorage, reasonQuota, 0, fmt.Errorf(
		"the cluster's store is full (%d of %d MiB): delete objects, or have an administrator raise the setting store-quota", used>>20, quota>>20))
}

// mayUsePodReserve reports whether key is that of a pod which a controller makes, in a namespace that
// has few pods beside the quota.
func (s *Storage) mayUsePodReserve(ctx context.Context, key string, quota int64) bool {
	who, isRequest := request.UserFrom(ctx)
	if !isRequest || !isComponent(who) || s.resource.String() != "pods" {
		return false
	}
	namespace := path.Dir(key) + "/"
	return int64(s.store.Local().Count(namespace, namespace)) < quota/quotaPerPod
}

// isEssential reports whether the write of a request must pass a full store, so that the machines
// and the pods that exist go on working, and objects can be removed.
func isEssential(ctx context.Context, resource string, creates bool) bool {
	who, isRequest := request.UserFrom(ctx)
	if !isRequest || who.GetName() == user.APIServerUser || resource == "nodes" || resource == "peers.mesh.skein.dev" {
		return true
	}
	if creates {
		// Components also create pods, Jobs and claims, but as many as users ask for.
		return isComponent(who) && slices.Contains([]string{
			"leases.coordination.k8s.io", "csinodes.storage.k8s.io", "volumeattachments.storage.k8s.io", "endpoints", "endpointslices.discovery.k8s.io",
		}, resource)
	}
	// A graceful deletion is an update to the storage, and so is a binding.
	info, ok := request.RequestInfoFrom(ctx)
	if ok && (info.Verb == "delete" || info.Verb == "deletecollection" || info.Subresource == "eviction" || info.Subresource == "binding" || info.Resource == "bindings") {
		return true
	}
	return isComponent(who) && resource != "events"
}

// isComponent reports whether a user is a kubelet, the scheduler, a controller or another part of the mesh.
func isComponent(who user.Info) bool {
	return slices.ContainsFunc([]string{"system:node:", "system:kube-", "system:skein-", "system:serviceaccount:kube-system:"},
		func(prefix string) bool { return strings.HasPrefix(who.GetName(), prefix) })
}
