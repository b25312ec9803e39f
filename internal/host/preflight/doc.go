// Package preflight finds out whether a machine can run a peer, and what will trouble it there.
//
//	[Look] → [Facts] → [Judge]: errors with their remedies
//	                 → [AdviseOn]: warnings
//
// Invariant: a check leaves nothing behind on the machine.
package preflight
