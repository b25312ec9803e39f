// Package report collects the answer to `skein status` from the store, gossip and the other peers.
//
// Invariant: it answers without a quorum, and waits a bounded time for each peer.
package report
