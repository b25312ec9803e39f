package snapshot

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"skein.dev/skein/api/store"
	"skein.dev/skein/apiserver/stored"
	"skein.dev/skein/backup/fields"
	"skein.dev/skein/internal/backupfile"
	"skein.dev/skein/internal/mesh/keys"
	"skein.dev/skein/raftstore"
)

// BackupState has the objects in a backup.
type BackupState struct{ objects *stored.State }

// ReadState reads the state that follows the head b of a backup.
func ReadState(ctx context.Context, b *backupfile.Head, state io.Reader) (*BackupState, error) {
	view, err := raftstore.ReadState(state)
	if err != nil {
		return nil, fmt.Errorf("read the state of the backup: %w", err)
	}
	keyring, err := b.Keys.Keyring()
	if err != nil {
		return nil, fmt.Errorf("read the keys of the backup: %w", err)
	}
	objects, err := stored.New(ctx, view, keys.SealingKeys(keyring))
	return &BackupState{objects}, err
}

// Find returns an object of a resource; an error if there is none.
func (s *BackupState) Find(ctx context.Context, r schema.GroupResource, namespace, name string) (*unstructured.Unstructured, error) {
	for k, e := range s.objects.Keys() {
		if k == (stored.Key{GroupResource: r, Namespace: namespace, Name: name}) {
			return s.objects.Decode(ctx, e)
		}
	}
	return nil, fmt.Errorf("the backup has no %s %s", r, name)
}

// FindAll returns the objects in a namespace that can be read, and joins an error for each other one.
func (s *BackupState) FindAll(ctx context.Context, namespace string) (all []*unstructured.Unstructured, err error) {
	var errs []error
	for k, e := range s.objects.Keys() {
		if k.Namespace != namespace {
			continue
		}
		o, err := s.objects.Decode(ctx, e)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		all = append(all, o)
	}
	return all, errors.Join(errs...)
}

// Difference is an object that differs between two states.
type Difference struct {
	// Change is created, changed or deleted.
	Change string `json:"change"`
	// Resource is the object's, with its group, such as deployments.apps.
	Resource  string `json:"resource"`
	Namespace string `json:"namespace,omitempty"`
	Name      string `json:"name"`
	// Fields are those that were changed.
	Fields []fields.Change `json:"fields,omitempty"`
	// Unreadable is why it is not known which fields were changed.
	Unreadable string `json:"unreadable,omitempty"`
}

// Selection says which objects and fields are compared.
type Selection struct {
	// Namespace is empty for all.
	Namespace string
	// Kinds are names of kinds as kubectl takes them; none: all but events and leases.
	Kinds []string
	// AllFields includes the status and what the API server sets by itself.
	AllFields bool
}

// CompareTo returns what was created, changed and deleted from s to later.
func (s *BackupState) CompareTo(ctx context.Context, later *BackupState, which Selection) ([]Difference, error) {
	selects, err := s.compileSelection(ctx, later, which)
	if err != nil {
		return nil, err
	}
	nextOld, stopOld := iter.Pull2(s.objects.Keys())
	defer stopOld()
	nextNew, stopNew := iter.Pull2(later.objects.Keys())
	defer stopNew()
	out := []Difference{}
	add := func(change string, k stored.Key) *Difference {
		out = append(out, Difference{Change: change, Resource: k.GroupResource.String(), Namespace: k.Namespace, Name: k.Name})
		return &out[len(out)-1]
	}
	keyOld, before, isOld := nextOld()
	keyNew, after, isNew := nextNew()
	for isOld || isNew { // both are in the same order
		order := 0
		switch {
		case !isNew:
			order = -1
		case !isOld:
			order = 1
		default:
			order = strings.Compare(before.Key, after.Key)
		}
		switch {
		case order < 0 && selects(keyOld):
			add("deleted", keyOld)
		case order > 0 && selects(keyNew):
			add("created", keyNew)
		case order == 0 && selects(keyNew) && !bytes.Equal(before.Value, after.Value):
			changes, err := s.compareObject(ctx, later, before, after, which.AllFields)
			if err != nil {
				add("changed", keyNew).Unreadable = err.Error()
			} else if len(changes) > 0 {
				add("changed", keyNew).Fields = changes
			}
		}
		if order <= 0 {
			keyOld, before, isOld = nextOld()
		}
		if order >= 0 {
			keyNew, after, isNew = nextNew()
		}
	}
	return out, nil
}

func (s *BackupState) compareObject(ctx context.Context, later *BackupState, before, after *store.KeyValue, all bool) ([]fields.Change, error) {
	a, err := s.objects.Decode(ctx, before)
	if err != nil {
		return nil, err
	}
	b, err := later.objects.Decode(ctx, after)
	if err != nil {
		return nil, err
	}
	return fields.Compare(a, b, all), nil
}

// compileSelection returns what tells whether an object is compared. Its kinds may exist in
// one of the states only.
func (s *BackupState) compileSelection(ctx context.Context, later *BackupState, which Selection) (func(stored.Key) bool, error) {
	var wanted []schema.GroupResource
	for _, name := range which.Kinds {
		r, err := s.objects.FindResource(ctx, name)
		if err != nil {
			r, err = later.objects.FindResource(ctx, name)
		}
		if err != nil {
			return nil, err
		}
		wanted = append(wanted, r)
	}
	return func(k stored.Key) bool {
		if which.Namespace != "" && k.Namespace != which.Namespace {
			return false
		}
		if len(wanted) > 0 {
			return slices.Contains(wanted, k.GroupResource)
		}
		return k.Resource != "events" && k.Resource != "leases"
	}, nil
}
