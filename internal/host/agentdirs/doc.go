// Package agentdirs mounts a peer's directories where storage drivers, log shippers and monitoring
// agents expect them.
//
// Invariant: the files stay in the peer's own directories, and a name that another program uses is left alone.
package agentdirs
