package daemon

import (
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	listers "k8s.io/client-go/listers/core/v1"

	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/apiserver/registry"
	"skein.dev/skein/internal/storequota"
	"skein.dev/skein/raftstore"
)

// newQuotaMeter returns the meter of the store.
func newQuotaMeter(store *raftstore.Store, late *latePeer) *storequota.Meter {
	return &storequota.Meter{
		Replica: store, PodPrefix: registry.StorePrefix(corev1.Resource("pods")),
		ListMemory: func() []int64 { return append(late.listPeersMemory(), readOwnMemory()) },
	}
}

// listFullPeersMemory returns the memory of the full peers that have a Node.
func listFullPeersMemory(peers []*v1alpha1.Peer, nodes listers.NodeLister) (memory []int64) {
	for _, p := range peers {
		if node, err := nodes.Get(p.Name); err == nil && p.Spec.Class != v1alpha1.Worker {
			memory = append(memory, node.Status.Capacity.Memory().Value())
		}
	}
	return memory
}

// readOwnMemory returns the bytes of this machine's memory, 0 if they are not known.
func readOwnMemory() int64 {
	var machine unix.Sysinfo_t
	if unix.Sysinfo(&machine) != nil {
		return 0
	}
	return int64(machine.Totalram) * int64(machine.Unit)
}
