// Package datadir knows the files in a peer's data and state directories, and reads and writes those
// that say who the peer is.
//
//	unused → [Record] written last: a peer → [Farewell] written: gone → reset: unused
//
// Invariant: after a power cut each file is the old or the new one, and a directory without a record
// holds no peer.
package datadir
