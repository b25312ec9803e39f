// Package join admits machines to the mesh. [Server] is a full peer's side and [Join] the machine's.
// A [ClassChange] is a join with the key that is on record.
//
//	check both ways → save the attempt → spend the token → record the Peer → reply with keys → save the record
//	 changes nothing   └──────────── cut off: repeated with the same token and keys ───────────┘
//
// Invariant: a machine gets nothing before a use of its token and its Peer are in the store.
package join
