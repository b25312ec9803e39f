// Package migration carries out StorageVersionMigrations: it writes every
// object of a resource again, so that it is stored in the current version and
// encrypted with the current key.
//
// Its invariant: a migration succeeds only after each object that existed when
// it began has been written since, or is gone.
package migration

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	migrationv1 "k8s.io/api/storagemigration/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/discovery"
	migrationlisters "k8s.io/client-go/listers/storagemigration/v1"
	"k8s.io/client-go/metadata"

	"skein.dev/skein/api/component"
	"skein.dev/skein/controllers/run"
)

const (
	// pageSize is the number of objects in one list request.
	pageSize = 500
	// passTimeout bounds one pass over a resource.
	passTimeout = 5 * time.Minute
	// unknownKindTimeout is the time after which a migration fails if its
	// resource is not served. Discovery may not know a new kind yet.
	unknownKindTimeout = time.Minute
)

// Controller reconciles StorageVersionMigrations.
type Controller struct {
	kit        component.Kit
	metadata   metadata.Interface
	migrations migrationlisters.StorageVersionMigrationLister
}

// New takes its informer from kit; md reaches the objects of every kind.
func New(kit component.Kit, md metadata.Interface) (run.Controller, error) {
	if md == nil {
		return run.Controller{}, errors.New("storage version migrator: a metadata client is required")
	}
	inf := kit.Informers.Storagemigration().V1().StorageVersionMigrations()
	c := &Controller{kit: kit, metadata: md, migrations: inf.Lister()}
	return run.Controller{
		Name: "storage-version-migrator-controller", Reads: []run.Source{{Informer: inf.Informer()}},
		Writes: []string{"*.*", "storageversionmigrations.storagemigration.k8s.io/status"}, Workers: 1, Timeout: passTimeout, Reconcile: c.reconcile,
	}, nil
}

func (c *Controller) reconcile(ctx context.Context, key run.Key) (time.Duration, error) {
	m, err := c.migrations.Get(key.Name)
	if apierrors.IsNotFound(err) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read migration: %w", err)
	}
	if hasCondition(m, migrationv1.MigrationSucceeded) || hasCondition(m, migrationv1.MigrationFailed) {
		return 0, nil
	}
	gvr, err := c.findResource(m.Spec.Resource)
	if errors.Is(err, errNotMigratable) {
		if left := unknownKindTimeout - time.Since(m.CreationTimestamp.Time); left > 0 {
			return min(left, 10*time.Second), nil
		}
		_, err = c.writeCondition(ctx, m, migrationv1.MigrationFailed, "StorageVersionMigrationFailed", err.Error())
		return 0, err
	}
	if err != nil {
		return 0, err
	}
	if m.Status.ResourceVersion == "" {
		first, err := c.metadata.Resource(gvr).List(ctx, metav1.ListOptions{Limit: 1})
		if err != nil {
			return 0, fmt.Errorf("read the version of %s: %w", gvr.GroupResource(), err)
		}
		m = m.DeepCopy()
		m.Status.ResourceVersion = first.ResourceVersion
		if m, err = c.writeCondition(ctx, m, migrationv1.MigrationRunning, "MigrationRunning", "Objects are being rewritten"); err != nil {
			return 0, err
		}
	}
	count, err := c.rewriteObjects(ctx, gvr)
	switch {
	case err == nil:
		_, err = c.writeCondition(ctx, m, migrationv1.MigrationSucceeded, "StorageVersionMigrationSucceeded", fmt.Sprintf("Migration completed, %d objects processed", count))
		return 0, err
	case ctx.Err() != nil || isTransient(err):
		return 0, err
	default:
		_, err = c.writeCondition(ctx, m, migrationv1.MigrationFailed, "StorageVersionMigrationFailed", err.Error())
		return 0, err
	}
}

// errNotMigratable means that the resource is not served, or that its objects
// cannot be listed and patched.
var errNotMigratable = errors.New("resource cannot be migrated")

// findResource finds the preferred version of a resource by discovery.
func (c *Controller) findResource(r metav1.GroupResource) (schema.GroupVersionResource, error) {
	lists, err := discovery.ServerPreferredResources(c.kit.Client.Discovery())
	for _, l := range lists {
		gv, perr := schema.ParseGroupVersion(l.GroupVersion)
		if perr != nil || gv.Group != r.Group {
			continue
		}
		for _, known := range l.APIResources {
			if known.Name != r.Resource {
				continue
			}
			if !slices.Contains(known.Verbs, "list") || !slices.Contains(known.Verbs, "patch") {
				return schema.GroupVersionResource{}, fmt.Errorf("%w: %s cannot be listed and patched", errNotMigratable, r.String())
			}
			return gv.WithResource(r.Resource), nil
		}
	}
	if err != nil { // it may be in a group whose discovery has failed
		return schema.GroupVersionResource{}, fmt.Errorf("discover %s: %w", r.String(), err)
	}
	return schema.GroupVersionResource{}, fmt.Errorf("%w: %s is not served", errNotMigratable, r.String())
}

// rewriteObjects sends an empty patch to every object. The API server stores
// the object again if its stored form would differ, and otherwise writes
// nothing.
func (c *Controller) rewriteObjects(ctx context.Context, gvr schema.GroupVersionResource) (count int, err error) {
	opts := metav1.ListOptions{Limit: pageSize}
	for {
		list, err := c.metadata.Resource(gvr).List(ctx, opts)
		if err != nil {
			return count, fmt.Errorf("list %s: %w", gvr.GroupResource(), err)
		}
		for i := range list.Items {
			o := &list.Items[i]
			patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"uid": o.UID, "resourceVersion": o.ResourceVersion}})
			if err != nil {
				return count, fmt.Errorf("encode patch: %w", err)
			}
			_, err = c.metadata.Resource(gvr).Namespace(o.Namespace).Patch(ctx, o.Name, types.MergePatchType, patch, metav1.PatchOptions{})
			// Changed, deleted or recreated: it was written since the list.
			if err != nil && !apierrors.IsConflict(err) && !apierrors.IsNotFound(err) {
				return count, fmt.Errorf("write %s %s/%s: %w", gvr.GroupResource(), o.Namespace, o.Name, err)
			}
			count++
		}
		if opts.Continue = list.Continue; opts.Continue == "" {
			return count, nil
		}
	}
}

// isTransient reports whether a request may succeed when it is repeated.
func isTransient(err error) bool {
	return apierrors.ReasonForError(err) == metav1.StatusReasonUnknown || apierrors.IsServerTimeout(err) || apierrors.IsTimeout(err) || apierrors.IsTooManyRequests(err) ||
		apierrors.IsServiceUnavailable(err) || apierrors.IsInternalError(err) || apierrors.IsResourceExpired(err)
}

func hasCondition(m *migrationv1.StorageVersionMigration, t migrationv1.MigrationConditionType) bool {
	return meta.IsStatusConditionTrue(m.Status.Conditions, string(t))
}

// writeCondition sets a condition to true in the migration's status.
func (c *Controller) writeCondition(ctx context.Context, m *migrationv1.StorageVersionMigration, t migrationv1.MigrationConditionType, reason, message string) (*migrationv1.StorageVersionMigration, error) {
	up := m.DeepCopy()
	meta.SetStatusCondition(&up.Status.Conditions, metav1.Condition{Type: string(t), Status: metav1.ConditionTrue, Reason: reason, Message: message})
	got, err := c.kit.Client.StoragemigrationV1().StorageVersionMigrations().UpdateStatus(ctx, up, metav1.UpdateOptions{})
	if err != nil {
		return nil, fmt.Errorf("write the state of migration %s: %w", m.Name, err)
	}
	return got, nil
}
