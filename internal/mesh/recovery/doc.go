// Package recovery finds out where a full peer stands with its mesh, and brings back a peer or a mesh
// that has lost data.
//
//	on record ─ its data are lost ──────────────→ new server of the store (rejoin.go)
//	          ─ the mesh has forgotten it ──────→ recorded again, new server (readmit.go)
//	          ─ the mesh went on without it ────→ new server in that incarnation (superseded.go)
//	          ─ the quorum is lost for good ────→ only voter of a new incarnation (recover.go)
//	          ─ it is in one of two recoveries ─→ new server of the other one (sibling.go)
//	          ─ it was removed ─────────────────→ never starts again (standing.go)
//
// Invariant: a server id is never used with other data than its own, and old data are set aside only
// after the mesh has recorded the new id.
package recovery
