// Package keys holds the mesh's keys and this peer's certificates while it runs, and replaces the keys
// in steps that all peers follow. The store has the step; the keys travel from peer to peer.
//
//	trust → sign → serve → done
//
// identity.RotationRecord decides when a step begins. The store's leader writes that down (lead.go), and
// each peer does its part (follow.go). A peer that was away fetches what it has missed (fetch.go).
//
// Invariant: new keys are on the disk before the store names them, and only peers on record get them.
package keys
