package nodegroup

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/rest"

	"skein.dev/skein/controllers/scale"
)

// snapshotContent is what is read of a VolumeSnapshotContent, whose kind users install.
type snapshotContent struct {
	Metadata struct{ Name string }
	Spec     struct {
		Source struct{ SnapshotHandle string }
	}
	Status struct{ SnapshotHandle string }
}

// newSnapshotCheck returns a plan.Cluster.CheckSnapshots that asks the API at most once. The
// handle of a snapshot of skein-local is NODE/NAME.
func newSnapshotCheck(ctx context.Context, api rest.Interface) func(node string) error {
	list := sync.OnceValues(func() ([]snapshotContent, error) {
		var all struct{ Items []snapshotContent }
		err := scale.GetJSON(ctx, api.Get().AbsPath("/apis/snapshot.storage.k8s.io/v1/volumesnapshotcontents"), &all)
		return all.Items, err
	})
	return func(node string) error {
		all, err := list()
		if err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("look for snapshots on its disk: %w", err)
		}
		for _, c := range all {
			if strings.HasPrefix(cmp.Or(c.Status.SnapshotHandle, c.Spec.Source.SnapshotHandle), node+"/") {
				return fmt.Errorf("snapshot %s is on its disk", c.Metadata.Name)
			}
		}
		return nil
	}
}
