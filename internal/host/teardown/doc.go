// Package teardown takes a peer off its machine.
//
//	[StopPods] → [EndContainers] → [RemoveState] → [RemoveData]
//
// Invariant: it removes only what the peer has made, and each step can be repeated after it was cut off.
package teardown
