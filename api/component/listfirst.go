package component

import (
	"context"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"
)

// ListWatcher is the part of a client that an informer needs.
type ListWatcher[L runtime.Object] interface {
	List(context.Context, metav1.ListOptions) (L, error)
	Watch(context.Context, metav1.ListOptions) (watch.Interface, error)
}

// ListFirst returns a source for an informer that begins with a list, which a peer answers without a quorum too.
// client-go's own begins with a watch of the current state.
func ListFirst[L runtime.Object](client ListWatcher[L]) cache.ListerWatcher {
	return listsFirst{&cache.ListWatch{
		ListWithContextFunc:  func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) { return client.List(ctx, o) },
		WatchFuncWithContext: client.Watch,
	}}
}

type listsFirst struct{ *cache.ListWatch }

// IsWatchListSemanticsUnSupported answers the reflector.
func (listsFirst) IsWatchListSemanticsUnSupported() bool { return true }
