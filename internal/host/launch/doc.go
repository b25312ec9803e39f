// Package launch prepares what the guard of a peer starts: daemon, standby, watchdog and containerd.
//
// Invariant: it starts nothing, and may run beside an older peer.
package launch
