// Package daemon is one machine of a mesh, wired: it has the flags, makes the components of a full
// peer or a worker, connects them, and runs them. The protocols between machines are in internal/mesh,
// and what deals with the machine itself is in internal/host; exported.go has their public names.
//
// Invariant: what a component needs of another it gets here, through an interface of its own or a
// contract of package api. Only the listParts of peer and worker know the order of start and stop.
package daemon
