package clusterset

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"
)

const (
	// ClustersAnnotation spreads a Deployment over linked meshes by weight, as "east=2,west=1".
	ClustersAnnotation = "mesh.skein.dev/clusters"
	// AcceptAnnotation on a Namespace names the linked meshes that may run Deployments in it, as "east,north".
	AcceptAnnotation = "mesh.skein.dev/accept-deployments-from"
	// OriginLabel on a Deployment names the mesh of whose Deployment it is a copy.
	OriginLabel = "mesh.skein.dev/origin"
)

// IsSpread reports whether d names clusters.
func IsSpread(d *appsv1.Deployment) bool {
	_, ok := d.Annotations[ClustersAnnotation]
	return ok
}

// Weights are positive, by the name of the cluster.
type Weights map[string]int32

const maxWeight = 1000

// ParseWeights reads a value of [ClustersAnnotation]. A name without a number has the weight 1.
func ParseWeights(text string) (Weights, error) {
	all := Weights{}
	for part := range strings.SplitSeq(text, ",") {
		name, number, numbered := strings.Cut(strings.TrimSpace(part), "=")
		weight, err := strconv.ParseInt(number, 10, 32)
		if !numbered {
			weight, err = 1, nil
		}
		switch {
		case len(validation.IsDNS1123Label(name)) > 0:
			return nil, fmt.Errorf(`%q is not a cluster name: must be like "east=2,west=1"`, name)
		case err != nil || weight < 1 || weight > maxWeight:
			return nil, fmt.Errorf("the weight of %s must be between 1 and %d, inclusive", name, maxWeight)
		case all[name] != 0:
			return nil, fmt.Errorf("%s is listed twice", name)
		}
		all[name] = int32(weight)
	}
	return all, nil
}

// Divide returns each cluster's part of replicas. What rounding down leaves goes to those that lose most
// by it, and of equals to the first by name, so that all clusters come to the same parts.
func (w Weights) Divide(replicas int32) map[string]int32 {
	var sum int64
	for _, weight := range w {
		sum += int64(weight)
	}
	names, parts, left := slices.Sorted(maps.Keys(w)), map[string]int32{}, replicas
	for _, name := range names {
		parts[name] = int32(int64(replicas) * int64(w[name]) / sum)
		left -= parts[name]
	}
	loss := func(name string) int64 { return int64(replicas) * int64(w[name]) % sum }
	slices.SortStableFunc(names, func(a, b string) int { return cmp.Compare(loss(b), loss(a)) })
	for _, name := range names[:min(int(left), len(names))] {
		parts[name]++
	}
	return parts
}

// Counts are numbers of pods as a Deployment's status has them.
type Counts struct {
	Replicas  int32 `json:"replicas"`
	Updated   int32 `json:"updated"`
	Ready     int32 `json:"ready"`
	Available int32 `json:"available"`
}

// Share is this cluster's part of a Deployment that is spread.
type Share struct {
	Replicas int32
	// Elsewhere sums up the pods of the other clusters.
	Elsewhere Counts
	// Unsettled says that Elsewhere may count pods that are gone: no pod of this cluster makes way for them.
	Unsettled bool
	// Recheck is when the share changes if nothing else does; 0: never.
	Recheck time.Duration
}

// Spreader tells the Deployment controller how much of a Deployment is to run in this cluster. It is
// safe for concurrent use.
type Spreader interface {
	// FindShare returns the share of d, which is spread. While it is not known, as when the role has just
	// come to this peer, nothing may be scaled.
	FindShare(d *appsv1.Deployment) (_ Share, known bool)
	// WatchShares calls changed with each Deployment whose share may have changed, until ctx ends. One
	// may run at a time.
	WatchShares(ctx context.Context, changed func(types.NamespacedName)) error
}
