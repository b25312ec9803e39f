// Package parts starts, restarts and stops the components of a daemon, and runs the work of a role
// while the peer holds it.
//
//	waiting → running → stopped, in reverse order
//	            ↓  ↑ after a pause, if the part may restart
//	           failed → otherwise all parts stop
//
// Invariant: a part starts after all parts before it, and stops before them.
package parts
