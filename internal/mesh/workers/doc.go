// Package workers connects machines without a store to the full peers. [Server] is a full peer's side.
// [FullPeers], [Forwarder] and [Certificates] are the worker's.
//
//	a full peer, as a worker sees it:  unconnected → connected → reporting → following a leader
//	                                   the one that is furthest is the home, whose API it uses
//
// Invariant: a worker is known by its one key, and gets no key of the mesh.
package workers
