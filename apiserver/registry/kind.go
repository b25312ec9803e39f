// Package registry builds the REST storage of a kind from its declaration.
//
// Its invariant: there is one generic registry, and a kind is data. What a kind
// needs beyond its declaration becomes a field of [Kind], never a second
// mechanism.
package registry

import (
	"context"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// Kind declares one resource: its names, its printer columns, and the rules for
// changing it. All functions get the hub type, in which the kind is stored. A
// nil function is no rule.
type Kind struct {
	// Resource is the hub version's group, version and plural name.
	Resource   schema.GroupVersionResource
	Kind       string
	Singular   string
	ShortNames []string
	Categories []string
	Namespaced bool
	// Thin is for kinds with large or many objects that are seldom read:
	// informers decode them on demand, and the decoded objects of requests are
	// dropped when the server becomes idle.
	Thin bool

	New     func() runtime.Object
	NewList func() runtime.Object

	// Versions are further served versions of this resource, possibly of
	// another group, each converted from and to the hub.
	Versions []Version

	// Columns are the printer columns after Name; Row gives their cells.
	Columns []metav1.TableColumnDefinition
	Row     func(obj runtime.Object) []any
	// NameInRow says that Columns and Row contain the name, because it is not
	// the first column (events).
	NameInRow bool
	// Marked returns the names of the objects that kubectl shows as
	// "(default)".
	Marked func(objs []runtime.Object) map[string]bool

	// Select returns the fields for field selectors beside metadata.name and
	// metadata.namespace.
	Select func(obj runtime.Object) fields.Set
	// Unselectable lists the fields of Select that requests may not use.
	Unselectable []string
	// Selectable lists further fields that selectors may name. No object has
	// them, so they match nothing.
	Selectable []string
	// FieldLabel maps further names of fields to those of Select, and returns others unchanged.
	FieldLabel func(label string) string
	// FieldRefusal is the format, with the label as its argument, of the error for any other
	// field, where upstream has words of its own for the kind.
	FieldRefusal string

	// Default sets the fields that the user left out. It runs on decoding.
	Default func(obj runtime.Object)

	Strategy Strategy
	// Status is the strategy of the status subresource; nil: none.
	// Without it users may write the status with the object.
	Status *Strategy
	// Scale reads and writes the replicas for the scale subresource; nil: none.
	Scale *Scale

	// TTL returns the seconds after which the store deletes obj; 0: never.
	TTL func(obj runtime.Object) uint64
	// Grace sets the grace period of a deletion in options; nil: the kind
	// is deleted at once. It returns false to delete the object now.
	Grace func(ctx context.Context, obj runtime.Object, options *metav1.DeleteOptions) bool
	// ReturnDeleted makes deletions respond with the deleted object instead of
	// a Status. Deletions with a grace period or with finalizers always do.
	ReturnDeleted bool
	// Orphans makes orphaning the default propagation policy of deletions, as
	// in the oldest versions of the API. OrphanWarning tells users about it.
	Orphans       bool
	OrphanWarning string
	// Subresources are further strategies of the same object by the names of
	// their paths (certificatesigningrequests/approval).
	Subresources map[string]*Strategy
	// Finalize is the strategy of the finalize subresource, for kinds with
	// finalizers in their spec (namespaces).
	Finalize *Strategy
}

// Version is a served version other than the hub.
type Version struct {
	Resource schema.GroupVersionResource
	New      func() runtime.Object
	NewList  func() runtime.Object
	// FromHub and ToHub convert a single object; lists follow from them.
	FromHub func(hub, out runtime.Object) error
	ToHub   func(in, hub runtime.Object) error
	// FieldLabel maps field labels of this version where they differ; "" refuses one.
	FieldLabel func(label string) (hubLabel string)
}

// Strategy holds the rules of create and update. Prepare functions change obj
// in place before validation: they drop fields that users may not set and count
// generations. Validation returns upstream's field paths and messages.
type Strategy struct {
	PrepareCreate func(ctx context.Context, obj runtime.Object)
	PrepareUpdate func(ctx context.Context, obj, old runtime.Object)
	Validate      func(ctx context.Context, obj runtime.Object) field.ErrorList
	// ValidateUpdate must include the rules of Validate, which the registry
	// runs only on create.
	ValidateUpdate func(ctx context.Context, obj, old runtime.Object) field.ErrorList
	Warn           func(ctx context.Context, obj, old runtime.Object) []string
	// CreateOnUpdate lets PUT create; NeedsVersion makes resourceVersion
	// mandatory in PUT.
	CreateOnUpdate bool
	NeedsVersion   bool
	// Reset lists further fields, as paths joined by dots, that users cannot
	// set through this strategy. Server-side apply needs to know them.
	Reset []string
}

// Scale maps a kind to autoscaling/v1 Scale.
type Scale struct {
	Replicas func(obj runtime.Object) (spec, status int32, selector string)
	Set      func(obj runtime.Object, replicas int32)
}
