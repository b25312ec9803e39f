// Package roster keeps the mesh's record of its machines (Peer objects, pod ranges, the keys that were
// ever admitted), and carries it to the components that go by it.
//
//	Peer objects ─┐          ┌→ the store's servers, gossip, the pod network
//	              ├─ Roster ─┤
//	gossip ───────┘          └→ Gate: who may open a link
//
//	a key:  unknown → on record → removed: known, but without a Peer
//
// Invariant: once the records have been read, a key that was on record and is no more opens no link.
package roster
