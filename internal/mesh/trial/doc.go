// Package trial lets a peer try a new program during an upgrade. [Tester] starts the trial in the old
// program, and [Prover] ends it in the new one.
//
//	take the turn → the guard starts the program → well for 3 s → give the turn back → keep it
//	                                             └ not well: the guard goes back, the turn expires
//
// Invariant: one peer has the [Turn] at a time, and none gets it while a full peer gives up its vote.
package trial
