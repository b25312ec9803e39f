// Package stored reads API objects out of a state of the store that no server serves, such
// as that in a backup.
//
// Its invariant: an object is in the version in which it was stored, and an API server that
// serves this version takes it.
package stored

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	crdserver "k8s.io/apiextensions-apiserver/pkg/apiserver"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/storage/value"
	aggscheme "k8s.io/kube-aggregator/pkg/apiserver/scheme"

	"skein.dev/skein/api/store"
	"skein.dev/skein/apiserver/kinds"
	"skein.dev/skein/apiserver/registry"
	"skein.dev/skein/apiserver/sealing"
)

// State is one state of the store.
type State struct {
	view     store.View
	scheme   *registry.Scheme
	kinds    []registry.Kind
	decoders []runtime.Decoder
	sealer   *sealing.Sealer
}

// Key names an object in the store.
type Key struct {
	schema.GroupResource

	Namespace, Name string
}

// frozen is a store that stays in one state. Of [store.Store] it has what reading takes.
type frozen struct {
	store.Store

	view store.View
}

// Local implements store.Store.
func (f frozen) Local() store.View { return f.view }

// New returns the state in view; keys are those of the cluster's keyring that open Secrets.
func New(ctx context.Context, view store.View, keys []sealing.Key) (*State, error) {
	s := &State{view: view, kinds: kinds.All()}
	var err error
	if s.scheme, err = registry.NewScheme(s.kinds); err != nil {
		return nil, err
	}
	opened, err := sealing.New(ctx, sealing.Config{Store: frozen{view: view}, Keys: keys})
	if err != nil {
		return nil, err
	}
	s.sealer = opened.Sealer()
	s.decoders = []runtime.Decoder{
		s.scheme.Codecs.UniversalDeserializer(), crdserver.Codecs.UniversalDeserializer(), aggscheme.Codecs.UniversalDeserializer(),
	}
	return s, nil
}

// Keys yields all objects in the order of the store, which is the same in all states.
func (s *State) Keys() iter.Seq2[Key, *store.KeyValue] {
	return func(yield func(Key, *store.KeyValue) bool) {
		for e := range s.view.Ascend(registry.Root+"/", "") {
			if k, ok := parseKey(e.Key); ok && !yield(k, e) {
				return
			}
		}
	}
}

// parseKey reads /registry/GROUP/RESOURCE/[NAMESPACE/]NAME.
func parseKey(key string) (k Key, ok bool) {
	parts := strings.Split(strings.TrimPrefix(key, registry.Root+"/"), "/")
	if len(parts) < 3 || len(parts) > 4 {
		return k, false
	}
	k = Key{GroupResource: schema.GroupResource{Group: parts[0], Resource: parts[1]}, Name: parts[len(parts)-1]}
	if k.Group == "core" {
		k.Group = ""
	}
	if len(parts) == 4 {
		k.Namespace = parts[2]
	}
	return k, true
}

// errEncrypted says that an object is encrypted by a key that is not in the mesh's keyring.
var errEncrypted = errors.New("it is encrypted with the keys of an EncryptionConfiguration, which backups do not contain")

// Decode returns the object of a key.
func (s *State) Decode(ctx context.Context, e *store.KeyValue) (*unstructured.Unstructured, error) {
	data := e.Value
	if k, _ := parseKey(e.Key); k.GroupResource == (schema.GroupResource{Resource: "secrets"}) && s.sealer != nil {
		var err error
		if data, _, err = s.sealer.TransformFromStorage(ctx, data, value.DefaultContext(e.Key)); err != nil {
			return nil, fmt.Errorf("open %s: %w", e.Key, err)
		}
	}
	out := &unstructured.Unstructured{}
	switch {
	case bytes.HasPrefix(data, []byte("k8s:enc:")):
		return nil, fmt.Errorf("read %s: %w", e.Key, errEncrypted)
	case bytes.HasPrefix(data, []byte("skein:seal:")): // the sealer takes what none of its keys has sealed for plain
		return nil, fmt.Errorf("read %s: none of the backup's keys can decrypt it", e.Key)
	case bytes.HasPrefix(data, []byte("{")):
		if err := out.UnmarshalJSON(data); err != nil {
			return nil, fmt.Errorf("decode %s: %w", e.Key, err)
		}
		return out, nil
	}
	var errs []error
	for _, d := range s.decoders {
		obj, kind, err := d.Decode(data, nil, nil)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		if out.Object, err = runtime.DefaultUnstructuredConverter.ToUnstructured(obj); err != nil {
			return nil, fmt.Errorf("decode %s: %w", e.Key, err)
		}
		out.SetGroupVersionKind(*kind)
		return out, nil
	}
	return nil, fmt.Errorf("decode %s: %w", e.Key, errors.Join(errs...))
}

// FindResource returns the resource that kubectl knows by this name: its plural, singular,
// kind or a short name, and with a group after a dot if the user gave one.
func (s *State) FindResource(ctx context.Context, name string) (schema.GroupResource, error) {
	word, group, withGroup := strings.Cut(strings.ToLower(name), ".")
	matches := func(r schema.GroupResource, names ...string) bool {
		return (!withGroup || r.Group == group) && slices.Contains(append(names, r.Resource), word)
	}
	for _, k := range s.kinds {
		if r := k.Resource.GroupResource(); matches(r, append(k.ShortNames, strings.ToLower(k.Kind), k.Singular)...) {
			return r, nil
		}
	}
	definitions := apiextensionsv1.Resource("customresourcedefinitions")
	if matches(definitions, "customresourcedefinition", "crd", "crds") {
		return definitions, nil
	}
	for e := range s.view.Ascend(registry.StorePrefix(definitions), "") {
		obj, err := s.Decode(ctx, e)
		if err != nil {
			return schema.GroupResource{}, err
		}
		crd := &apiextensionsv1.CustomResourceDefinition{}
		if err := runtime.DefaultUnstructuredConverter.FromUnstructured(obj.Object, crd); err != nil {
			return schema.GroupResource{}, fmt.Errorf("decode %s: %w", e.Key, err)
		}
		names := crd.Spec.Names
		if r := (schema.GroupResource{Group: crd.Spec.Group, Resource: names.Plural}); matches(r, append(names.ShortNames, strings.ToLower(names.Kind), names.Singular)...) {
			return r, nil
		}
	}
	return schema.GroupResource{}, fmt.Errorf("there is no kind %q", name)
}
