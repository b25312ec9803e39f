// Package nodeauth says which rights a request to the node API needs, and checks them on a machine that
// has no API server.
//
// Invariant: a path that opens a shell in a pod needs the verb create, whatever its HTTP method.
package nodeauth
