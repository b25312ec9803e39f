package registry

import (
	"context"
	"reflect"
	"strings"

	"k8s.io/apimachinery/pkg/api/operation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/apiserver/pkg/registry/rest"
	"k8s.io/apiserver/pkg/storage/names"
	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"
)

// strategy adapts a [Strategy] to the interfaces of the generic registry.
type strategy struct {
	runtime.ObjectTyper
	names.NameGenerator

	kind        *Kind
	rules       *Strategy
	resetFields *fieldpath.Set
}

var (
	_ rest.RESTCreateStrategy  = strategy{}
	_ rest.RESTUpdateStrategy  = strategy{}
	_ rest.ResetFieldsStrategy = strategy{}

	_ rest.GarbageCollectionDeleteStrategy = strategy{}
	_ rest.DeclarativeValidationStrategy   = strategy{}
)

func newStrategy(typer runtime.ObjectTyper, k *Kind, rules *Strategy, reset ...string) strategy {
	s := strategy{ObjectTyper: typer, NameGenerator: names.SimpleNameGenerator, kind: k, rules: rules}
	if len(reset) > 0 {
		s.resetFields = fieldpath.NewSet()
	}
	for _, f := range reset {
		var path []any
		for name := range strings.SplitSeq(f, ".") {
			path = append(path, name)
		}
		s.resetFields.Insert(fieldpath.MakePathOrDie(path...))
	}
	return s
}

func (s strategy) NamespaceScoped() bool { return s.kind.Namespaced }

func (s strategy) PrepareForCreate(ctx context.Context, obj runtime.Object) {
	if s.rules.PrepareCreate != nil {
		s.rules.PrepareCreate(ctx, obj)
	}
}

func (s strategy) PrepareForUpdate(ctx context.Context, obj, old runtime.Object) {
	if s.rules.PrepareUpdate != nil {
		s.rules.PrepareUpdate(ctx, obj, old)
	}
}

func (s strategy) Validate(ctx context.Context, obj runtime.Object) field.ErrorList {
	if hasVastQuantity(reflect.ValueOf(obj)) {
		return s.refuseVastQuantity()
	}
	if s.rules.Validate == nil {
		return nil
	}
	return s.rules.Validate(ctx, obj)
}

func (s strategy) ValidateUpdate(ctx context.Context, obj, old runtime.Object) field.ErrorList {
	if hasVastQuantity(reflect.ValueOf(obj)) && !hasVastQuantity(reflect.ValueOf(old)) {
		return s.refuseVastQuantity()
	}
	if s.rules.ValidateUpdate == nil {
		return nil
	}
	return s.rules.ValidateUpdate(ctx, obj, old)
}

// ValidateDeclaratively implements rest.DeclarativeValidationStrategy. It is
// the last step of validation and removes duplicate errors.
func (strategy) ValidateDeclaratively(_ context.Context, _, _ runtime.Object, errs field.ErrorList, _ operation.Type, _ rest.DeclarativeValidationConfig) field.ErrorList {
	return errs.Filter()
}

// DeclarativeValidationConfig implements rest.DeclarativeValidationStrategy.
func (strategy) DeclarativeValidationConfig(context.Context, runtime.Object, runtime.Object) rest.DeclarativeValidationConfig {
	return rest.DeclarativeValidationConfig{}
}

func (s strategy) WarningsOnCreate(ctx context.Context, obj runtime.Object) []string {
	return s.WarningsOnUpdate(ctx, obj, nil)
}

func (s strategy) WarningsOnUpdate(ctx context.Context, obj, old runtime.Object) []string {
	if s.rules.Warn == nil {
		return nil
	}
	return s.rules.Warn(ctx, obj, old)
}

// DefaultGarbageCollectionPolicy implements rest.GarbageCollectionDeleteStrategy.
func (s strategy) DefaultGarbageCollectionPolicy(context.Context) rest.GarbageCollectionPolicy {
	if s.kind.Orphans {
		return rest.OrphanDependents
	}
	return rest.DeleteDependents
}

func (strategy) Canonicalize(runtime.Object) {}

func (s strategy) AllowCreateOnUpdate(context.Context) bool      { return s.rules.CreateOnUpdate }
func (s strategy) AllowUnconditionalUpdate(context.Context) bool { return !s.rules.NeedsVersion }

// GetResetFields tells server-side apply which fields a request cannot set.
func (s strategy) GetResetFields() map[fieldpath.APIVersion]*fieldpath.Set {
	if s.resetFields == nil {
		return nil
	}
	out := map[fieldpath.APIVersion]*fieldpath.Set{fieldpath.APIVersion(s.kind.Resource.GroupVersion().String()): s.resetFields}
	for _, v := range s.kind.Versions {
		out[fieldpath.APIVersion(v.Resource.GroupVersion().String())] = s.resetFields
	}
	return out
}

// graceful is the strategy of kinds that are deleted with a grace period.
type graceful struct{ strategy }

var _ rest.RESTGracefulDeleteStrategy = graceful{}

func (g graceful) CheckGracefulDelete(ctx context.Context, obj runtime.Object, options *metav1.DeleteOptions) bool {
	return g.kind.Grace(ctx, obj, options)
}
