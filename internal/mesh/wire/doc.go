// Package wire has what the mesh's own protocols share: the accept loop, JSON with a bound on its
// size, and refusals over HTTP.
//
// Invariant: no handler outlives [Serve], and no read takes more than its limit.
package wire
