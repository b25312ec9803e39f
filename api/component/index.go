package component

import (
	"fmt"

	"k8s.io/client-go/tools/cache"
)

// AddIndex gives an informer an index, unless it has one of that name. Informers are shared, and so are their
// indexes: all who need one call this before the informers start, one after the other.
func AddIndex(informer cache.SharedIndexInformer, name string, values cache.IndexFunc) error {
	if informer.GetIndexer().GetIndexers()[name] != nil {
		return nil
	}
	if err := informer.AddIndexers(cache.Indexers{name: values}); err != nil {
		return fmt.Errorf("add index %s: %w", name, err)
	}
	return nil
}
