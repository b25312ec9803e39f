// Package services gives services their cluster addresses and node ports.
//
// Its invariant: two peers may choose the same address at the same time, but only
// one gets it, because a service is written in one transaction with the claims on
// all that it was given.
package services

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
	genericregistry "k8s.io/apiserver/pkg/registry/generic/registry"
	"k8s.io/apiserver/pkg/registry/rest"

	"skein.dev/skein/api/store"
	"skein.dev/skein/apiserver/objects"
	"skein.dev/skein/apiserver/registry"
	"skein.dev/skein/apiserver/storage"
)

// Config configures an [Allocator].
type Config struct {
	Store   store.Store
	Objects *objects.Reader
	// CIDRs are the ranges of cluster addresses until there is a ServiceCIDR; their
	// families are those that services can have, the primary one first.
	CIDRs     []netip.Prefix
	NodePorts PortRange
}

// PortRange is first to last, both included.
type PortRange struct{ First, Last int32 }

// Allocator gives out addresses and ports.
type Allocator struct{ cfg Config }

// New returns an allocator.
func New(c Config) *Allocator { return &Allocator{cfg: c} }

// REST returns the storage that serves services: as the kind itself does, with
// addresses and ports.
func (a *Allocator) REST(services *registry.Resource) (rest.Storage, error) {
	own, ok := services.Paths["services"].(standardREST)
	if !ok {
		return nil, fmt.Errorf("services are served by a %T", services.Paths["services"])
	}
	a.allocateBeforeWrites(services.Store)
	return &servicesREST{own}, nil
}

// claimAttempts bounds the attempts to find another address when peers choose the
// same one at the same time.
const claimAttempts = 16

// allocateBeforeWrites makes the services' store give out addresses and ports.
func (a *Allocator) allocateBeforeWrites(store *genericregistry.Store) {
	nothing := func(context.Context, bool) {}
	fill := func(obj, old runtime.Object) (genericregistry.FinishFunc, error) {
		svc, ok := obj.(*corev1.Service)
		if !ok {
			return nothing, nil
		}
		before, _ := old.(*corev1.Service)
		return nothing, invalidService(svc.Name, a.allocatableRanges().Fill(svc, before, a.isClaimed))
	}
	store.BeginCreate = func(_ context.Context, obj runtime.Object, _ *metav1.CreateOptions) (genericregistry.FinishFunc, error) {
		return fill(obj, nil)
	}
	store.BeginUpdate = func(_ context.Context, obj, old runtime.Object, _ *metav1.UpdateOptions) (genericregistry.FinishFunc, error) {
		return fill(obj, old)
	}
}

func invalidService(name string, errs field.ErrorList) error {
	if len(errs) == 0 {
		return nil
	}
	return apierrors.NewInvalid(corev1.SchemeGroupVersion.WithKind("Service").GroupKind(), name, errs)
}

// servicesREST tries again when a chosen address turned out to be taken.
type servicesREST struct {
	standardREST
}

// standardREST is the REST storage of a kind.
type standardREST interface {
	rest.StandardStorage
	rest.MayReturnFullObjectDeleter
	rest.StorageVersionProvider
	registry.Names
	rest.ResetFieldsStrategy
}

// Create implements rest.Creater.
func (s *servicesREST) Create(ctx context.Context, obj runtime.Object, validate rest.ValidateObjectFunc, options *metav1.CreateOptions) (runtime.Object, error) {
	return retryClaims(func() (runtime.Object, error) {
		return s.standardREST.Create(ctx, obj.DeepCopyObject(), validate, options)
	})
}

// Update implements rest.Updater.
func (s *servicesREST) Update(ctx context.Context, name string, info rest.UpdatedObjectInfo, create rest.ValidateObjectFunc,
	update rest.ValidateObjectUpdateFunc, force bool, options *metav1.UpdateOptions,
) (runtime.Object, bool, error) {
	created := false
	obj, err := retryClaims(func() (runtime.Object, error) {
		var obj runtime.Object
		var err error
		obj, created, err = s.standardREST.Update(ctx, name, info, create, update, force, options)
		return obj, err
	})
	return obj, created, err
}

// retryClaims repeats write while another peer was faster. The replica shows
// by then who has what: the next attempt chooses something else, or refuses
// what the user has named.
func retryClaims(write func() (runtime.Object, error)) (runtime.Object, error) {
	for range claimAttempts {
		obj, err := write()
		if !errors.Is(err, storage.ErrClaimed) {
			return obj, err
		}
	}
	return nil, apierrors.NewServiceUnavailable("timed out looking for a free address: try again")
}
