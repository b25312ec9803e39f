// Package ingressproc runs the data plane of the ingress as a child of the daemon. [Prepare] is the
// parent's side, [Serve] the child's.
//
// Invariant: the child gives up root before it takes a client, and ends with its daemon.
package ingressproc
