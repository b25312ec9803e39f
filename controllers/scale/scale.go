// Package scale reads and writes the scale subresource of objects of any kind.
//
// Its invariant: it remembers nothing, so a kind that was defined a moment ago
// is found.
package scale

import (
	"context"
	"encoding/json"
	"fmt"
	"path"
	"reflect"
	"slices"
	"strings"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/quantity"
)

// GetJSON sends a request and decodes its answer. Errors of the API keep their
// status and their words. The answer may be an adapter's, or a custom resource: a vast quantity is an error.
func GetJSON(ctx context.Context, r *rest.Request, into any) error {
	result := r.SetHeader("Accept", "application/json").Do(ctx)
	if err := result.Error(); err != nil {
		return err
	}
	raw, _ := result.Raw() // its error is that above
	if err := quantity.NewLayout(reflect.TypeOf(into)).CheckJSON(raw); err != nil {
		return fmt.Errorf("decode answer: %w", err)
	}
	if err := json.Unmarshal(raw, into); err != nil {
		return fmt.Errorf("decode answer: %w", err)
	}
	return nil
}

// FindResource returns the resource of a kind. As upstream it goes by group and
// kind: if the version is not served, another of the group is taken.
func FindResource(ctx context.Context, client rest.Interface, apiVersion, kind string) (schema.GroupVersionResource, error) {
	gv, err := schema.ParseGroupVersion(apiVersion)
	if err != nil {
		return schema.GroupVersionResource{}, fmt.Errorf("read apiVersion: %w", err)
	}
	if gv.Group == "" {
		gv.Version = "v1"
	}
	found, err := findInVersion(ctx, client, gv, kind)
	if !meta.IsNoMatchError(err) || gv.Group == "" {
		return found, err
	}
	var group metav1.APIGroup
	if GetJSON(ctx, client.Get().AbsPath("/apis", gv.Group), &group) == nil {
		for _, v := range group.Versions {
			if other, err := findInVersion(ctx, client, schema.GroupVersion{Group: gv.Group, Version: v.Version}, kind); err == nil {
				return other, nil
			}
		}
	}
	return found, err
}

func findInVersion(ctx context.Context, client rest.Interface, gv schema.GroupVersion, kind string) (schema.GroupVersionResource, error) {
	var list metav1.APIResourceList
	if err := GetJSON(ctx, client.Get().AbsPath(versionPath(gv)), &list); err != nil && !apierrors.IsNotFound(err) {
		return schema.GroupVersionResource{}, fmt.Errorf("discover %s: %w", gv, err)
	}
	i := slices.IndexFunc(list.APIResources, func(r metav1.APIResource) bool { return r.Kind == kind && !strings.Contains(r.Name, "/") })
	if i < 0 {
		return schema.GroupVersionResource{}, &meta.NoKindMatchError{GroupKind: gv.WithKind(kind).GroupKind()}
	}
	return gv.WithResource(list.APIResources[i].Name), nil
}

func versionPath(gv schema.GroupVersion) string {
	if gv.Group == "" {
		return path.Join("/api", gv.Version)
	}
	return path.Join("/apis", gv.Group, gv.Version)
}

// Target is an object that has a scale.
type Target struct {
	Client          rest.Interface
	Resource        schema.GroupVersionResource
	Namespace, Name string
}

func (t Target) locate(r *rest.Request) *rest.Request {
	return r.AbsPath(versionPath(t.Resource.GroupVersion())).Namespace(t.Namespace).Resource(t.Resource.Resource).Name(t.Name).SubResource("scale")
}

// Get returns the object's scale.
func (t Target) Get(ctx context.Context) (*autoscalingv1.Scale, error) {
	s := &autoscalingv1.Scale{}
	return s, GetJSON(ctx, t.locate(t.Client.Get()), s)
}

// Update writes a scale that Get has returned.
func (t Target) Update(ctx context.Context, s *autoscalingv1.Scale) error {
	body, err := json.Marshal(s)
	if err != nil {
		return fmt.Errorf("encode scale: %w", err)
	}
	return t.locate(t.Client.Put()).SetHeader("Content-Type", "application/json").Body(body).Do(ctx).Error()
}
