package addresspool

import (
	"k8s.io/client-go/informers"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/mesh/informer"
	"skein.dev/skein/api/mesh/v1alpha1"
)

// List returns the pools in the store of an [Informer].
func List(known cache.Store) []Pool {
	var all []*v1alpha1.AddressPool
	for _, obj := range known.List() {
		if p, ok := obj.(*v1alpha1.AddressPool); ok {
			all = append(all, p)
		}
	}
	return Read(all)
}

// Informer returns the informer of AddressPools that all users of the factory share. In the daemon
// it reads the replica; elsewhere it asks the API.
func Informer(all informers.SharedInformerFactory) cache.SharedIndexInformer {
	return informer.For(all, "addresspools", &v1alpha1.AddressPool{}, &v1alpha1.AddressPoolList{})
}
