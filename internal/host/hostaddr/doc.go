// Package hostaddr finds the addresses by which other peers reach this machine, and notices when it has moved.
//
//	at home ⇄ an address is missing → after 10 s: moved, and [Follow] fails
//
// Invariant: a peer keeps its addresses for as long as the machine has them, whatever others it gets.
package hostaddr
