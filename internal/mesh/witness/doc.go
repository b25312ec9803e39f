// Package witness is a voter of the store that has no state and no port. [Run] is the witness, and
// [Server] a full peer's side of it.
//
//	no state → joined → dials each full peer → welcomed: tunnel → tunnel ends: dials again
//	                                         └ removed, or left out of a recovery: ends for good
//
// Invariant: a witness votes only in the incarnation that it has joined.
package witness
