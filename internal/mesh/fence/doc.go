// Package fence keeps a pod that must not run twice from doing so. [Pods] puts such pods under the
// lease of their machine, whose watchdog kills them when it runs out. [Losses] is the side of the full
// peers, which renew leases.
//
//	a machine:  present ── recorded as lost ──→ lost ── lease over ──→ its pods may run elsewhere
//	               ↑                             │
//	               └──── its daemon asks again ──┘
//
// Invariant: a lease is renewed only after a linearizable read has found no record of a loss, and a
// controller replaces only pods that the watchdog would kill.
package fence
