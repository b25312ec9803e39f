// Package leave takes a machine out of the mesh: on its own wish, on an administrator's, or on the
// autoscaler's.
//
//	cordon → drain → give up the vote → final → delete Node and Peer
//	  └──── failed or cut off: undo ────┘ └ cut off: complete
//
// Invariant: each change is written down before it is made, so that a [Finisher] can undo or complete it.
package leave
